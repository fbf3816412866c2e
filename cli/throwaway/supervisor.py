"""The process that supervises the nodes of a run. It talks to the runner on its standard streams.

1. It reads the request, starts the server, and replies with the command's variables.
2. It serves the control socket, and reads the command's pid each time that starts.
   The command runs many times if the runner explores faults.
3. Its input ends when the runner is done or dead. It cleans up, and replies with the faults that never fired.
"""

from __future__ import annotations

import json
import os
import select
import signal
import socket
import sys
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import BinaryIO

from shoal.cli.embedded.errors import Error
from shoal.cli.errors import CliError
from shoal.cli.local.plug_ins import search_path
from shoal.cli.supervisor import control_socket, process_tree
from shoal.cli.throwaway.actions import Actions
from shoal.cli.throwaway.runner import exit_once
from shoal.cli.throwaway.server import Request, Throwaway
from shoal.support.inherited_signals import reset_inherited_signals
from shoal.support.processes import identify
from shoal.support.quick_exit import quick_exit


def _supervise(request: Request, runner: BinaryIO) -> list[str]:
    """Run the server until the runner closes its pipe. Returns the faults that never fired."""
    with ExitStack() as cleanup:
        folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="shoal-run-")))
        tempfile.tempdir = str(folder)  # so that the runner can remove all files, if this process is killed
        os.environ["PYTHONPATH"] = os.pathsep.join(search_path(()))
        server = Throwaway(request, folder)
        cleanup.enter_context(server.group)
        server.publish()
        actions = Actions(server)
        listener = cleanup.enter_context(control_socket.listen(folder))
        _reply(result=server.variables())
        commands = []
        _serve_requests(listener, actions, runner)
        while line := runner.readline():
            commands = [identify(int(line))]
            _serve_requests(listener, actions, runner)
        listener.close()
        process_tree.terminate(commands)
        return actions.finish()


def _serve_requests(listener: socket.socket, actions: Actions, runner: BinaryIO) -> None:
    """Serve the control socket until the pipe from the runner becomes readable."""
    while True:
        readable, _, _ = select.select([runner.fileno(), listener.fileno()], [], [])
        if runner.fileno() in readable:
            return
        control_socket.serve_request(listener, actions.perform)


def _reply(**message: object) -> None:
    with suppress(BrokenPipeError), open(sys.stdout.fileno(), "wb", closefd=False) as runner:
        runner.write(control_socket.encode(message))


def main() -> None:
    signal.signal(signal.SIGTERM, exit_once)
    reset_inherited_signals()
    try:
        request = Request(**json.loads(sys.stdin.buffer.readline()))
        _reply(result=_supervise(request, sys.stdin.buffer))
    except (Error, CliError, OSError, ValueError) as problem:
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        _reply(error=str(problem))


if __name__ == "__main__":
    main()
    quick_exit(0)
