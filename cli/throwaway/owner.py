"""The process that owns the nodes of a run. It talks to the runner on its standard streams.

1. It reads the request, starts the server, and replies with the command's variables.
2. It reads the command's pid, and serves the door.
3. Its input ends when the runner is done or dead. It cleans up, and replies with the faults that never fired.
"""

from __future__ import annotations

import json
import os
import select
import signal
import sys
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import BinaryIO

from shoal.cli.embedded.errors import Error
from shoal.cli.errors import CliError
from shoal.cli.local.plug_ins import search_path
from shoal.cli.throwaway import process_tree
from shoal.cli.throwaway.actions import Actions
from shoal.cli.throwaway.door import answer_one, encode, open_door
from shoal.cli.throwaway.kinds import Request, Throwaway
from shoal.cli.throwaway.runner import exit_once
from shoal.support.processes import identify


def _own(request: Request, runner: BinaryIO) -> list[str]:
    with ExitStack() as cleanup:
        folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="shoal-run-")))
        tempfile.tempdir = str(folder)  # so that the runner can remove all files, if this process is killed
        os.environ["PYTHONPATH"] = os.pathsep.join(search_path(()))
        server = Throwaway(request, folder)
        cleanup.enter_context(server.group)
        server.publish()
        actions, door = Actions(server), cleanup.enter_context(open_door(folder))
        _reply(result=server.variables())
        if line := runner.readline():
            command = identify(int(line))
            while runner.fileno() not in select.select([runner.fileno(), door.fileno()], [], [])[0]:
                answer_one(door, actions.perform)
            door.close()
            process_tree.end([command])
        return actions.finish()


def _reply(**message: object) -> None:
    with suppress(BrokenPipeError), open(sys.stdout.fileno(), "wb", closefd=False) as runner:
        runner.write(encode(message))


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, exit_once)
    try:
        _reply(result=_own(Request(**json.loads(sys.stdin.buffer.readline())), sys.stdin.buffer))
    except (Error, CliError, OSError, ValueError) as problem:
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        _reply(error=str(problem))
