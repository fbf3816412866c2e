"""Stops the nodes of a `shoal up` that was killed before it could stop them.

A shell waits on a pipe from `shoal up`. The system closes that pipe when the process dies, and the shell then
runs this module. So the waiting costs no second Python process, and it works with any server program.
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import trio

from shoal.cli.local.nodes import stop_processes
from shoal.cli.local.state import load_state, locked


@contextmanager
def stop_nodes_if_killed(directory: Path, run_id: str) -> Iterator[None]:
    """Have the nodes stopped if this process dies inside the block."""
    rescue = [sys.executable, "-P", "-m", __name__, str(directory), run_id]
    with subprocess.Popen(
        ["/bin/sh", "-c", 'read -r line; exec "$@"', "shoal-watchdog", *rescue],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,  # it must survive a signal to the whole process group
    ) as shell:
        try:
            yield
        finally:
            shell.kill()


async def _stop(directory: Path, run_id: str) -> None:
    with locked(directory):
        cluster = load_state(directory)
        if cluster is not None and cluster.run_id == run_id:  # otherwise a later `shoal up` has the nodes
            await stop_processes(directory, cluster.alive)


if __name__ == "__main__":
    trio.run(_stop, Path(sys.argv[1]), sys.argv[2])
