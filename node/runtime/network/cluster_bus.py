"""The sockets of the cluster bus: one outbound link per node and any number of inbound links.

A link is a socket, a packet reader and a send buffer. The cluster state machine interprets the packets. A
framing error closes the link; a malformed packet is dropped. No packet is read or sent before `BusGuard` has
authenticated the link.

Each link has a task that opens it, drains its send buffer and closes it. One more task reads all links, in
batches. The packets of a batch share one turn, so a busy node does less work per packet than an idle one.
"""

from __future__ import annotations

import errno
import math
import os
import socket
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from threading import Lock
from typing import TYPE_CHECKING, Protocol

import trio

from shoal.cluster.bus.errors import FramingError
from shoal.cluster.bus.messages import Message
from shoal.cluster.bus.wire import MAX_PACKET_BYTES, PacketReader, encode
from shoal.cluster.effects import CloseLink, Connect, Send
from shoal.cluster.events import Event, LinkClosed, LinkConnected, MessageReceived
from shoal.cluster.reports import LinkBuffer
from shoal.node.runtime.network.bus_guard import BusGuard
from shoal.node.runtime.network.listener import keep_alive
from shoal.node.runtime.network.unknown_peers import UnknownPeers
from shoal.node.runtime.network.without_epoll import READABLE, new_poller
from shoal.node.runtime.process.file_limit import KEPT_FROM_THE_BUS, is_kept_for_files

if TYPE_CHECKING:
    from shoal.cluster.bus.link_secret import LinkSigner

READ_SIZE = 64 * 1024
BATCH_BYTES = 128 * 1024
"""After this much input, about 40 pings, the clients get a turn."""
FIRST_PACKET_SECONDS = 5
"""A node introduces itself right after connecting. A link without a valid packet by then is closed."""
FIRST_PACKET_SECONDS_PER_MEMBER = 0.25
"""A large cluster allows more time, because after a restart all members authenticate at once."""
INBOUND_KEEPALIVE_SECONDS = 60
"""We only reply on an inbound link, so nothing else tells us that its peer has lost power."""
UNKNOWN_PEER_PACKET_BYTES = 64 * 1024
"""The packet size limit for unknown peers. A MEET in a cluster of thousands of nodes fits."""
MAX_UNKNOWN_PEERS = 1000
UNKNOWN_PEER_READ_SIZE = 4096
"""About one packet, so that a flood is handled in short steps."""
INBOUND_SEND_BUFFER_BYTES = 1024 * 1024
"""An inbound link carries only our replies. They pile up only if the peer keeps asking and never reads."""


class BusHandler(Protocol):
    """Receives the events of the bus."""

    def cluster_event(self, event: Event) -> None:
        """Step the cluster state machine and perform its effects."""

    def cluster_events(self, events: Iterable[Event]) -> None:
        """Handle a batch of events. Each must be handled before the next is taken from `events`."""

    def is_member(self, node_id: str) -> bool:
        """Whether the node with this id is known."""

    def count_members(self) -> int:
        """Return the number of known nodes."""

    def count_link_over_limit(self) -> None:
        """Count a link that is dropped because its send buffer is full."""


class BusLink:
    def __init__(self, link_id: int) -> None:
        self.id = link_id
        self.socket: socket.socket | None = None
        """None until the link is connected and authenticated."""
        self.signer: LinkSigner | None = None
        self.is_unknown = link_id < 0
        """Whether this is an inbound link that has not carried a packet from a member yet."""
        self.reader = PacketReader(UNKNOWN_PEER_PACKET_BYTES if self.is_unknown else MAX_PACKET_BYTES)
        self.peer_ip = ""
        self.local_ip = ""
        self.unsent = bytearray()
        self.cancel_scope = trio.CancelScope()
        self.writable = trio.Event()

    def close(self) -> None:
        self.cancel_scope.cancel()


class Bus:
    """All links of a node."""

    def __init__(self, handler: BusHandler, nursery: trio.Nursery, guard: BusGuard | None = None) -> None:
        self._guard = guard
        self.handler = handler
        self.nursery = nursery
        self.source_ip = ""
        """The local address of outbound links. If empty, the system chooses."""
        self.links: dict[int, BusLink] = {}
        self.send_buffer_limit = 0
        """In bytes; 0 means no limit."""
        self._last_message: Message | None = None
        self._last_packet = b""
        self._unknown_peers = UnknownPeers(MAX_UNKNOWN_PEERS)
        self._poller = new_poller()
        self._polled: dict[int, BusLink] = {}
        """The open links, by file descriptor."""
        self._reading = trio.CancelScope()
        """Ends the reading task, which runs while a link is open."""
        self._next_inbound = -1
        self._socket_lock = Lock()
        """Held while using a link's socket, because `send_heartbeat` runs in a thread."""

    # --- effects -----------------------------------------------------------------------------------

    def connect(self, effect: Connect) -> None:
        """Open an outbound link in the background; LinkConnected or LinkClosed follows."""
        link = BusLink(effect.link)
        self.links[link.id] = link
        self.nursery.start_soon(self._run_outbound, link, effect.ip, effect.bus_port)

    def close(self, effect: CloseLink) -> None:
        """Close a link. No further events are reported for it."""
        link = self.links.pop(effect.link, None)
        if link is not None:
            link.close()

    def drop_links(self) -> None:
        """Close all links, so that every peer has to authenticate again. LinkClosed follows for each."""
        for link in self.links.values():
            link.close()

    def send(self, effect: Send) -> None:
        """Send what the socket accepts now, before the next effect, and buffer the rest."""
        self._send_packets(effect.link, self._encoded(effect.message))

    def _encoded(self, message: Message) -> bytes:
        if message is not self._last_message:  # a publish goes to every node
            self._last_message, self._last_packet = message, encode(message)
        return self._last_packet

    def _send_packets(self, link_id: int, packets: bytes) -> None:
        link = self.links.get(link_id)
        if link is None or link.socket is None or link.cancel_scope.cancel_called:
            return
        with self._socket_lock:
            is_sent = self._send_or_buffer(link, packets)
        if not is_sent:
            link.writable.set()
            unsent = len(link.unsent)
            if 0 < self.send_buffer_limit < unsent or (link.id < 0 and unsent > INBOUND_SEND_BUFFER_BYTES):
                self._over_limit(link)

    def _send_or_buffer(self, link: BusLink, packet: bytes) -> bool:
        """Send what the socket accepts and buffer the rest. Return whether everything was sent."""
        assert link.socket is not None
        if link.signer is not None:
            packet = link.signer.sign(packet)
        sent = 0
        if not link.unsent:
            try:
                sent = link.socket.send(packet)
            except BlockingIOError:
                pass
            except OSError:
                return True  # the reading task sees the same error and reports the link closed
        if sent < len(packet):
            link.unsent += packet[sent:]
        return not link.unsent

    def send_heartbeat(self, packet: bytes) -> None:
        """Send a packet on every outbound link. Called from the heartbeat thread.

        Links with buffered output are skipped, because their peer is not reading. Bytes that the socket does
        not accept go out with the next packet.
        """
        for link in list(self.links.values()):
            with self._socket_lock:
                if link.id > 0 and link.socket is not None and not link.unsent:
                    self._send_or_buffer(link, packet)

    def send_last(self, packet: bytes) -> None:
        """Send a packet to every member just before the exit, which drops all buffered output.

        On an outbound link, it may queue behind Pub/Sub messages. So it also takes the inbound links, which
        carry only replies.
        """
        for link in list(self.links.values()):
            if not link.is_unknown:
                self._send_packets(link.id, packet)

    def _over_limit(self, link: BusLink) -> None:
        """Close the link of a peer that does not read, so that its buffer stays bounded."""
        self.handler.count_link_over_limit()
        link.close()

    def link_buffer(self, link_id: int) -> LinkBuffer:
        """The send buffer of a link, for CLUSTER LINKS."""
        link = self.links.get(link_id)
        return LinkBuffer(len(link.unsent), len(link.unsent)) if link is not None else LinkBuffer()

    # --- links -------------------------------------------------------------------------------------

    def accept(self, sock: socket.socket) -> None:
        """Adopt a connected, non-blocking socket as an inbound link."""
        if is_kept_for_files(sock, KEPT_FROM_THE_BUS):
            self._unknown_peers.close_oldest()  # a member tries again, and gets its place
            sock.close()
            return
        with suppress(OSError):  # the peer may have disconnected
            keep_alive(sock, INBOUND_KEEPALIVE_SECONDS)
        link = BusLink(self._next_inbound)
        seconds = max(FIRST_PACKET_SECONDS, FIRST_PACKET_SECONDS_PER_MEMBER * self.handler.count_members())
        link.cancel_scope.deadline = trio.current_time() + seconds
        self._next_inbound -= 1
        self._unknown_peers.add(link.cancel_scope)
        self.links[link.id] = link
        self.nursery.start_soon(self._run_inbound, link, sock)

    async def _run_outbound(self, link: BusLink, ip: str, port: int) -> None:
        with link.cancel_scope:
            try:
                sock = await self._authenticate(link, await self._open(ip, port), ip)
            except (OSError, UnicodeError) as error:  # UnicodeError: an invalid host name
                self._report_closed(link, str(error), refused=isinstance(error, ConnectionRefusedError))
                return
            self.handler.cluster_event(LinkConnected(link.id))
            await self._run(link, sock)
        self._finish(link)

    async def _run_inbound(self, link: BusLink, sock: socket.socket) -> None:
        with link.cancel_scope:
            try:
                sock = await self._authenticate(link, sock, None)
            except OSError:
                pass
            else:
                await self._run(link, sock)
        self._finish(link)

    async def _authenticate(self, link: BusLink, sock: socket.socket, host: str | None) -> socket.socket:
        if self._guard is not None:
            sock, link.signer = await self._guard.authenticate(sock, host)
        link.socket = sock
        return sock

    async def _run(self, link: BusLink, sock: socket.socket) -> None:
        """Have the link read, and write to it, until it is closed."""
        try:
            link.peer_ip = sock.getpeername()[0]
            link.local_ip = sock.getsockname()[0]
        except OSError:
            return
        if not self._polled:
            self._reading = trio.CancelScope()
            self.nursery.start_soon(self._read_links, self._reading)
        fd = sock.fileno()
        self._poller.register(fd, READABLE)
        self._polled[fd] = link
        try:
            await self._write(link, sock)
            await trio.sleep_forever()  # after an error in writing, the input that is left is still read
        finally:
            self._poller.unregister(fd)
            del self._polled[fd]
            if not self._polled:
                self._reading.cancel()

    def _finish(self, link: BusLink) -> None:
        if link.socket is not None:
            with self._socket_lock:
                link.socket.close()
        self._unknown_peers.discard(link.cancel_scope)
        self._report_closed(link)

    async def _open(self, host: str, port: int) -> socket.socket:
        """Try each address of the host, IPv4 first: the peer redirects clients to our source address."""
        found = await trio.socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        reason = f"no address of {host} accepts connections"
        is_refused = False
        for family, *_, address in sorted(found, key=lambda entry: entry[0] != socket.AF_INET):
            try:
                return await self._open_address(family, address)
            except OSError as error:
                reason = os.strerror(error.errno) if error.errno else reason
                is_refused |= error.errno == errno.ECONNREFUSED
        raise ConnectionRefusedError(reason) if is_refused else OSError(reason)

    async def _open_address(self, family: int, address: tuple[object, ...]) -> socket.socket:
        connecting = trio.socket.socket(family, socket.SOCK_STREAM)
        try:
            connecting.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if self.source_ip:
                await connecting.bind((self.source_ip, 0))
            await connecting.connect(address)
        except BaseException:
            connecting.close()
            raise
        sock = socket.socket(fileno=connecting.detach())
        sock.setblocking(False)
        return sock

    def _report_closed(self, link: BusLink, error: str = "", *, refused: bool = False) -> None:
        """Report LinkClosed, unless the state machine closed the link itself."""
        if self.links.get(link.id) is link:
            del self.links[link.id]
            self.handler.cluster_event(LinkClosed(link.id, error, refused))

    async def _write(self, link: BusLink, sock: socket.socket) -> None:
        """Drain the send buffer whenever the socket is writable."""
        while True:
            await link.writable.wait()
            link.writable = trio.Event()
            while link.unsent:
                await trio.lowlevel.wait_writable(sock)
                try:
                    with self._socket_lock:
                        sent = sock.send(link.unsent)
                except BlockingIOError:
                    continue
                except OSError:
                    return
                del link.unsent[:sent]

    # --- reading -----------------------------------------------------------------------------------

    async def _read_links(self, scope: trio.CancelScope) -> None:
        with scope:
            while not scope.cancel_called:
                await trio.lowlevel.wait_readable(self._poller.fileno())
                await self.read_ready()

    async def read_ready(self) -> None:
        """Read once from every link that has input now. Other tasks run between the batches."""
        ready = deque([self._polled[fd] for fd, _ in self._poller.poll(0)])
        while ready:
            self.handler.cluster_events(self._take_batch(ready))
            if ready:
                await trio.lowlevel.checkpoint()

    def _take_batch(self, ready: deque[BusLink]) -> Iterator[MessageReceived]:
        budget = BATCH_BYTES
        while ready and budget > 0:
            link = ready.popleft()
            try:
                data = self._receive(link)
                budget -= len(data)
                yield from self._decode(link, data)
            except BlockingIOError:
                pass
            except (OSError, EOFError, FramingError):
                link.close()

    def _receive(self, link: BusLink) -> bytes:
        """Return the link's next verified bytes. Raises EOFError if either side has closed it."""
        assert link.socket is not None
        with self._socket_lock:
            data = link.socket.recv(UNKNOWN_PEER_READ_SIZE if link.is_unknown else READ_SIZE)
        if not data or link.cancel_scope.cancel_called:
            raise EOFError
        return data if link.signer is None else link.signer.verify(data)

    def _decode(self, link: BusLink, data: bytes) -> Iterator[MessageReceived]:
        for message in link.reader.decode(data):
            if link.is_unknown:
                link.cancel_scope.deadline = math.inf
            yield MessageReceived(link.id, message, link.peer_ip, link.local_ip)
            if link.is_unknown and self._is_from_member(message):
                link.is_unknown = False
                link.reader.max_packet_bytes = MAX_PACKET_BYTES
                self._unknown_peers.discard(link.cancel_scope)
            if link.cancel_scope.cancel_called:
                return

    def _is_from_member(self, message: Message) -> bool:
        return message.header is not None and self.handler.is_member(message.header.sender)
