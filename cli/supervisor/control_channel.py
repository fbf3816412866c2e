"""The supervisor's end of an embedded node's control channel. `node/runtime/embedded.py` has the protocol.

The node exits when the channel closes, so it never outlives this process. For that reason it is also paused
through the channel: after SIGSTOP, it could not exit.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Mapping
from weakref import WeakSet

from shoal.cli.supervisor.control_socket import encode
from shoal.support.systems import CAN_RUN_NODES


class ControlChannel:
    """Sends messages to one process of a node, which acknowledges each after applying it."""

    def __init__(self, clock: Mapping[str, object]) -> None:
        """Create the sockets, and queue the settings of the clock, which the node needs before it loads."""
        self._socket, self.node_end = socket.socketpair()
        """`node_end` becomes the node's standard input. The caller closes it after the launch."""
        os.set_blocking(self.node_end.fileno(), True)  # despite socket.setdefaulttimeout and gevent
        self.clock_socket, self._node_clock_socket = socket.socketpair()
        """A node that follows this program's clock asks for the time on `clock_socket`."""
        self.clock_socket.sendall(encode(clock))
        socket.send_fds(self._socket, [b"\0"], [self._node_clock_socket.fileno()])
        self._unacknowledged = 0
        _channels.add(self)

    def send(self, message: Mapping[str, object]) -> None:
        """Send a message without waiting. Raises OSError."""
        self._socket.sendall(encode(message))
        self._unacknowledged += 1

    def wait_acknowledged(self, timeout: float | None) -> None:
        """Wait until the node has applied all messages. Raises OSError."""
        self._socket.settimeout(timeout)
        while self._unacknowledged:
            if not self._socket.recv(1):
                raise ConnectionError("it has exited")
            self._unacknowledged -= 1

    def close(self) -> None:
        """Close all sockets but `node_end`: gevent's Popen runs the fork hook in what becomes the node."""
        self._socket.close()
        self.clock_socket.close()
        self._node_clock_socket.close()


_channels: WeakSet[ControlChannel] = WeakSet()


def _close_inherited_channels() -> None:
    """Close the channels in a fork of this process, where they would keep the nodes alive."""
    for channel in _channels:
        channel.close()


if CAN_RUN_NODES:
    os.register_at_fork(after_in_child=_close_inherited_channels)
