"""Starts several nodes quickly: imports the server once, and then forks.

`cli/supervisor/forked_nodes.py` runs this program and describes the nodes in JSON on stdin. Each node
has a socket, which first gets the message "pid N" and in the end "status N". The launcher stays the parent of
the nodes, and exits after the last one.
"""

from __future__ import annotations

import json
import os
import signal
import sys
from contextlib import suppress
from typing import NamedTuple

from shoal.node.runtime import main
from shoal.support.lazy_dataclasses import generate_constructors


class LaunchRequest(NamedTuple):
    argv: list[str]
    directory: str
    output: str
    stdin: int
    """A file descriptor, or a negative number for no input."""
    socket: int


def launch(requests: list[LaunchRequest]) -> None:
    preload()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if it is ignored, there are no exit statuses
    sockets = {}
    for request in requests:
        if (pid := os.fork()) == 0:
            _become(request)
            _close({fd for other in requests for fd in (other.stdin, other.socket)})
            main.main()
        sockets[pid] = request.socket
    _close({request.stdin for request in requests})
    _report_exits(sockets)


def preload() -> None:
    """Do the part of a cluster node's startup that does not depend on its configuration."""
    main.import_node()
    from shoal.node.runtime.process import installation
    from shoal.node.runtime.startup import import_cluster_mode

    import_cluster_mode()
    generate_constructors("shoal")  # once, and not in each node
    installation.hold()


def _become(request: LaunchRequest) -> None:
    """Make this process look as if it had been started on its own."""
    os.setsid()
    os.chdir(request.directory)
    with open(os.devnull, "rb") as nothing, open(request.output, "wb") as output:
        os.dup2(nothing.fileno() if request.stdin < 0 else request.stdin, 0)
        os.dup2(output.fileno(), 1)
        os.dup2(output.fileno(), 2)
    sys.argv = request.argv
    os.write(request.socket, b"pid %d" % os.getpid())


def _close(descriptors: set[int]) -> None:
    for fd in descriptors:
        if fd >= 0:
            os.close(fd)


def _report_exits(sockets: dict[int, int]) -> None:
    # A service manager sends SIGTERM to all processes at once. The statuses must still arrive.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    while sockets:
        pid, status = os.wait()
        with suppress(ConnectionError):  # nobody listens after `shoal up --detach`
            os.write(sockets.pop(pid), b"status %d" % os.waitstatus_to_exitcode(status))
    os._exit(0)  # unloading the modules would only delay the caller


if __name__ == "__main__":
    launch([LaunchRequest(**fields) for fields in json.loads(input())])
