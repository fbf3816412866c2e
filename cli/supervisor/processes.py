"""Starts server processes: by fork where possible, and otherwise as new programs."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from shoal.cli.supervisor.forked_nodes import ForkedNode
from shoal.cli.supervisor.launch import OUTPUT_FILE, Launch
from shoal.cli.supervisor.launcher_cache import LAUNCHER_CACHE

__all__ = ["Child", "Launch", "is_shoal", "own_server", "spawn"]

Child = subprocess.Popen[bytes] | ForkedNode
_AS_MODULE = ["-m", "shoal.node.runtime.main"]


def own_server() -> list[str]:
    """The command that runs the server installed with this package."""
    sibling = Path(sys.executable).with_name("shoal-server")
    if sibling.exists():
        return [str(sibling)]
    return [sys.executable, *_AS_MODULE]


def is_shoal(program: Sequence[str]) -> bool:
    """Whether a command runs Shoal's server, of any installation."""
    return list(program[1:]) == _AS_MODULE or Path(program[0]).name == "shoal-server"


def spawn(
    program: Sequence[str], launches: Sequence[Launch], environment: Mapping[str, str] | None = None
) -> list[Child]:
    """Start all of the nodes, or raise OSError and leave none running. `environment` adds variables."""
    environment = {**os.environ, **(environment or {})}
    if _may_fork(program, launches):
        forked = LAUNCHER_CACHE.fork_nodes(program[-1], launches, environment)
        if forked:
            return list(forked)
    # This also follows a failure of the launcher. Each node then reports the cause in its own output.
    children: list[Child] = []
    try:
        for launch in launches:
            with (launch.node_dir / OUTPUT_FILE).open("wb") as output:
                # In a new session, the node does not get Ctrl-C. This process does, and stops it cleanly.
                child: Child = subprocess.Popen(
                    [*program, *launch.arguments],
                    stdin=subprocess.DEVNULL if launch.stdin is None else launch.stdin,
                    stdout=output,
                    stderr=subprocess.STDOUT,
                    cwd=launch.node_dir,
                    env=environment,
                    start_new_session=True,
                )
                children.append(child)
    except BaseException:
        for child in children:
            child.kill()
            child.wait()
        raise
    return children


def _may_fork(program: Sequence[str], launches: Sequence[Launch]) -> bool:
    """Whether the launcher can start these nodes.

    Forking is unsafe on macOS. Without a title, a forked node would show the launcher's command line.
    """
    has_titles = not any("--set-proc-title" in launch.arguments for launch in launches)
    return sys.platform == "linux" and list(program) == own_server() and bool(launches) and has_titles
