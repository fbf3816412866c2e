"""A fork server for nodes: it imports the server once, and forks a node for each request.

`cli/supervisor/forked_nodes.py` runs this program, with a socket as its standard input.

1. A request on that socket carries the `_Descriptors` of a new node, and the launcher forks.
2. The child sends "pid N" on its own channel, and waits for its arguments and variables in JSON. If the
   channel closes instead, it exits. So no node runs unless the supervisor knows its pid.
3. When the child has exited, the launcher sends "status N" on that channel.

After SIGTERM or the end of its input, the launcher takes no more requests, and exits after the last node.
It has no threads, and loads neither a configuration nor plug-ins, so one node cannot affect the next.
"""

from __future__ import annotations

import json
import os
import select
import signal
import socket
import sys
from contextlib import suppress
from importlib import invalidate_caches
from typing import NamedTuple

from shoal.node.runtime import main
from shoal.support.inherited_signals import reset_inherited_signals
from shoal.support.lazy_dataclasses import generate_constructors

_SIGNALS = (signal.SIGCHLD, signal.SIGTERM)
_MAX_MESSAGE_BYTES = 1 << 22
"""More than a command line can have."""


class _Descriptors(NamedTuple):
    """The file descriptors that the supervisor sends for a new node."""

    channel: int
    """The node's own socket to the supervisor."""
    directory: int
    """The node's working directory."""
    stdin: int
    output: int
    """The node's standard output and standard error."""


class _ForkServer:
    """Takes requests on the socket that was standard input. Signals wake it through a socket pair."""

    def __init__(self) -> None:
        self._requests = socket.socket(fileno=os.dup(0))
        with open(os.devnull, "rb") as nothing:
            os.dup2(nothing.fileno(), 0)
        self._channels: dict[int, int] = {}
        """The channel of each running node, by pid."""
        self._signals, self._signal_writer = socket.socketpair()
        self._signal_writer.setblocking(False)
        signal.set_wakeup_fd(self._signal_writer.fileno())
        for number in _SIGNALS:
            signal.signal(number, lambda *_: None)  # without a handler, the wake-up socket gets nothing

    def serve(self) -> _Descriptors:
        """Fork for each request, and report exits. Returns only in a child, with its descriptors."""
        while node := self._next_request():
            pid = os.fork()
            if pid == 0:
                self._release()
                return node
            self._channels[pid] = node.channel
            for descriptor in (node.directory, node.stdin, node.output):
                os.close(descriptor)
        self._requests.close()
        self._report_exits(wait=True)
        os._exit(0)  # unloading the modules would only delay the supervisor

    def _next_request(self) -> _Descriptors | None:
        """Wait for a request, reporting exits meanwhile. Returns None when the launcher must stop."""
        while True:
            readable, _, _ = select.select([self._signals, self._requests], [], [])
            if self._signals not in readable:
                break
            if signal.SIGTERM in self._signals.recv(1024):
                return None
            self._report_exits(wait=False)
        _, received, _, _ = socket.recv_fds(self._requests, 1, len(_Descriptors._fields))
        if len(received) == len(_Descriptors._fields):
            return _Descriptors(*received)
        for descriptor in received:  # at the limit of open files, only some arrive
            os.close(descriptor)
        return None

    def _report_exits(self, *, wait: bool) -> None:
        """Reap the nodes that have exited, and send each status. With `wait`, block until all have."""
        while self._channels:
            pid, status = os.waitpid(-1, 0 if wait else os.WNOHANG)
            if pid == 0:
                return
            channel = self._channels.pop(pid)
            with suppress(ConnectionError):  # nobody listens after `shoal up --detach`
                os.write(channel, b"status %d" % os.waitstatus_to_exitcode(status))
            os.close(channel)

    def _release(self) -> None:
        """Drop the launcher's signal handlers and descriptors in a child."""
        signal.set_wakeup_fd(-1)
        for number in _SIGNALS:
            signal.signal(number, signal.SIG_DFL)
        for sock in (self._requests, self._signals, self._signal_writer):
            sock.close()
        for channel in self._channels.values():
            os.close(channel)


def preload() -> None:
    """Do the part of a cluster node's startup that does not depend on its configuration."""
    main.import_node()
    from shoal.node.runtime.process import installation
    from shoal.node.runtime.startup import import_cluster_mode

    import_cluster_mode()
    generate_constructors("shoal")  # once, and not in each node
    installation.hold()  # maps the modules that are imported later, in case their files are replaced


def _become(node: _Descriptors) -> None:
    """Make this child look as if it had been started on its own."""
    os.setsid()
    os.fchdir(node.directory)
    os.dup2(node.stdin, 0)
    os.dup2(node.output, 1)
    os.dup2(node.output, 2)
    os.set_blocking(node.channel, True)
    message = b""
    with suppress(ConnectionError):
        os.write(node.channel, b"pid %d" % os.getpid())
        message = os.read(node.channel, _MAX_MESSAGE_BYTES)
    if not message:
        os._exit(1)
    for descriptor in node:
        os.close(descriptor)
    sys.argv, variables = json.loads(message)
    os.environ.update(variables)
    invalidate_caches()  # a plug-in may be newer than the launcher


if __name__ == "__main__":
    reset_inherited_signals()
    preload()
    os.chdir("/")  # the launcher outlives the folder of its first node
    _become(_ForkServer().serve())
    main.main()
