"""The `shoal run` that this process is inside of. Its server is then the only local one."""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import partial
from pathlib import Path

from shoal.cli.errors import CliError
from shoal.support.own_connections import Connected, declare_own

VARIABLE = "SHOAL_RUN"
CACERT_VARIABLE = "SHOAL_CACERT"
NODES_LINK = "nodes"
"""In the run's folder. It leads to the folder that the embedded nodes share."""
REFUSALS_LINK = "refusals"
"""In the run's folder, if the nodes emulate another server. It leads to the recording of their refusals."""
CALL_SITES_FILE = "call-sites"
"""Beside it. A pytest inside the run appends the refusals whose origin it knows."""
HOW_TO_LEAVE = f"for other local servers, unset {VARIABLE}"
ENDED = f"the shoal run that started this command has ended; {HOW_TO_LEAVE}"


def run_folder() -> Path | None:
    return Path(name) if (name := os.environ.get(VARIABLE)) else None


def exemption_from_faults() -> Callable[[Connected], None] | None:
    """Inside `shoal run`, return a callback that exempts a connection from injected faults.

    `shoal status` must not use up a fault, or show in a recording.
    """
    return partial(declare_own, folder / NODES_LINK) if (folder := run_folder()) else None


def refuse_inside_run(command: str) -> None:
    if run_folder():
        raise CliError(
            f"shoal {command} does not work inside shoal run, which owns its nodes; {HOW_TO_LEAVE}"
        )
