"""A process that imports the server once and then forks one node at a time. See `launcher.py`.

For each request it replies with the node's pid, and later with the node's exit status.
"""

from __future__ import annotations

import os
import sys
from multiprocessing.connection import Connection

from shoal.node.runtime.launcher import preload
from shoal.node.runtime.main import main


def serve(connection: Connection) -> None:
    preload()
    while True:
        try:
            request = connection.recv()
        except EOFError:
            os._exit(0)
        pid = os.fork()
        if pid == 0:
            connection.close()
            run_node(*request)
        connection.send(pid)
        connection.send(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))


def run_node(arguments: list[str], directory: str, streams: list[str], environment: dict[str, str]) -> None:
    """Run `shoal-server`, which ends by raising SystemExit. `streams` are its standard files."""
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(environment)
    for fd, path in enumerate(streams):
        with open(path, "ab" if fd else "rb") as file:
            os.dup2(file.fileno(), fd)
    sys.argv = ["shoal-server", *arguments]
    main()


if __name__ == "__main__":
    serve(Connection(int(sys.argv[1])))
