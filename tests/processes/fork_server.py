"""A process that imports a program once and then forks one run of it at a time. See `launcher.py`.

A request is followed by three file descriptors, the standard streams. The reply is the child's pid, and later
its exit status.

With a third argument, this process is a template instead: for each connection that it receives, it forks a
process that serves such requests.
"""

from __future__ import annotations

import gc
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from importlib import import_module
from multiprocessing.connection import Connection
from multiprocessing.reduction import recv_handle

Main = Callable[[], int | None]


def load_node() -> Main:
    from shoal.node.runtime.launcher import preload
    from shoal.node.runtime.main import main

    preload()
    return main


def load_tool() -> Main:
    """The tool imports each command on first use. These bring most of what the others need."""
    from shoal.cli.main import script

    for name in (
        "running",
        "seeds",
        "topology.names",
        "commands.up",
        "commands.local_node",
        "commands.scale",
    ):
        import_module(f"shoal.cli.{name}")
    gc.freeze()  # a collection would write to every object, and so copy all pages
    return script


def serve_as_template(connection: Connection) -> Connection:
    """Fork for each connection that arrives. Returns only in a child, with that connection."""
    with suppress(EOFError):
        while True:
            fd = recv_handle(connection)
            if os.fork() == 0:
                connection.close()
                return Connection(fd)
            os.close(fd)
    with suppress(ChildProcessError):
        while True:
            os.wait()
    os._exit(0)


def serve(name: str, main: Main, connection: Connection) -> None:
    while True:
        try:
            arguments, directory, environment = connection.recv()
        except EOFError:
            os._exit(0)
        streams = [recv_handle(connection) for _ in range(3)]
        pid = os.fork()
        if pid == 0:
            connection.close()
            become([name, *arguments], directory, environment, streams)
            sys.exit(main())
        for fd in streams:
            os.close(fd)
        connection.send(pid)
        connection.send(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))


def become(argv: list[str], directory: str, environment: dict[str, str], streams: list[int]) -> None:
    """Make this process look as if it had been started on its own."""
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(environment)
    for standard, fd in enumerate(streams):
        os.dup2(fd, standard)
        os.close(fd)
    sys.argv = argv
    sys.path[:0] = [os.path.abspath(each) for each in os.environ.get("PYTHONPATH", "").split(":") if each]


if __name__ == "__main__":
    _, name, fd, *is_template = sys.argv
    main = {"shoal-server": load_node, "shoal": load_tool}[name]()
    connection = Connection(int(fd))
    serve(name, main, serve_as_template(connection) if is_template else connection)
