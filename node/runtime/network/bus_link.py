"""One link of the cluster bus: a socket, a packet reader and a send buffer. `cluster_bus.py` drives it."""

from __future__ import annotations

import socket
from collections.abc import Callable
from threading import Lock
from typing import TYPE_CHECKING

from shoal.cluster.bus.wire import MAX_PACKET_BYTES, PacketReader

if TYPE_CHECKING:
    from shoal.cluster.bus.link_secret import LinkSigner

READ_SIZE = 64 * 1024
UNKNOWN_PEER_PACKET_BYTES = 64 * 1024
"""The packet size limit for unknown peers. A MEET in a cluster of thousands of nodes fits."""
UNKNOWN_PEER_READ_SIZE = 4096
"""About one packet, so that a flood is handled in short steps."""


class BusLink:
    """Never blocks. `lock` is held while the socket is used, because heartbeats come from a thread."""

    __slots__ = (
        "_drop",
        "_lock",
        "awaits_writable",
        "cancel_opening",
        "id",
        "is_closed",
        "is_unknown",
        "local_ip",
        "peer_ip",
        "reader",
        "signer",
        "socket",
        "unsent",
    )

    def __init__(self, link_id: int, lock: Lock, drop: Callable[[BusLink], None]) -> None:
        self.id = link_id
        """Positive for an outbound link, and negative for an inbound one."""
        self._lock = lock
        self._drop = drop
        self.socket: socket.socket | None = None
        """None until the link is connected and authenticated."""
        self.cancel_opening: Callable[[], None] | None = None
        """Set until then."""
        self.signer: LinkSigner | None = None
        """With `cluster-secret`, this signs the output and verifies the input."""
        self.is_unknown = link_id < 0
        """Whether this is an inbound link that has not carried a packet from a member yet."""
        self.is_closed = False
        self.reader = PacketReader(UNKNOWN_PEER_PACKET_BYTES if self.is_unknown else MAX_PACKET_BYTES)
        self.peer_ip = ""
        self.local_ip = ""
        self.unsent = bytearray()
        self.awaits_writable = False

    def close(self) -> None:
        """Close the link now. The cluster state machine gets the event LinkClosed later, from a task."""
        self._drop(self)

    def receive(self) -> bytes:
        """Return the next verified bytes. Raises EOFError if the peer has closed the link."""
        assert self.socket is not None
        with self._lock:
            data = self.socket.recv(UNKNOWN_PEER_READ_SIZE if self.is_unknown else READ_SIZE)
        if not data:
            raise EOFError
        return data if self.signer is None else self.signer.verify(data)

    def send(self, packets: bytes) -> None:
        """Send what the socket accepts, and buffer the rest."""
        assert self.socket is not None
        with self._lock:
            if self.signer is not None:
                packets = self.signer.sign(packets)
            sent = 0
            if not self.unsent:
                try:
                    sent = self.socket.send(packets)
                except BlockingIOError:
                    pass
                except OSError:
                    return  # the next read sees the same error, and closes the link
            if sent < len(packets):
                self.unsent += packets[sent:]

    def send_rest(self) -> bool:
        """Send from the buffer. Return whether there is more to send once the socket is writable again."""
        assert self.socket is not None
        with self._lock:
            try:
                del self.unsent[: self.socket.send(self.unsent)]
            except BlockingIOError:
                pass
            except OSError:
                return False  # the input that is left is still read
            return bool(self.unsent)

    def close_socket(self) -> None:
        assert self.socket is not None
        with self._lock:
            self.socket.close()
