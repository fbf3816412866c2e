"""Starts server processes, for `shoal up` and for embedded servers. This module must not import trio."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from shoal.cli.local.state import OUTPUT_FILE

Child = subprocess.Popen[bytes]


@dataclass(frozen=True, slots=True)
class Launch:
    """How to start one node. It runs in `home`, and its output goes to a file there."""

    arguments: Sequence[str]
    home: Path
    stdin: int = subprocess.DEVNULL


def own_server() -> list[str]:
    """The command that runs the server installed with this package."""
    sibling = Path(sys.executable).with_name("shoal-server")
    if sibling.exists():
        return [str(sibling)]
    return [sys.executable, "-m", "shoal.node.runtime.main"]


def spawn(
    program: Sequence[str], launches: Sequence[Launch], environment: Mapping[str, str] | None = None
) -> list[Child]:
    """Start all of the nodes, or raise OSError and leave none running. `environment` adds variables."""
    children: list[Child] = []
    try:
        for launch in launches:
            with (launch.home / OUTPUT_FILE).open("wb") as output:
                # In a new session, the node does not get Ctrl-C. This process does, and stops it cleanly.
                child = subprocess.Popen(
                    [*program, *launch.arguments],
                    stdin=launch.stdin,
                    stdout=output,
                    stderr=subprocess.STDOUT,
                    cwd=launch.home,
                    env={**os.environ, **(environment or {})},
                    start_new_session=True,
                )
                children.append(child)
    except BaseException:
        for child in children:
            child.kill()
            child.wait()
        raise
    return children
