"""Connections to the client ports of other nodes. The runtime moves the bytes."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count

import hiredis

from shoal.cluster.addressing import Addressing
from shoal.cluster.state.node import Node
from shoal.node.resp.writer import encode_commands
from shoal.node.server.cluster.settings import uses_tls_to_peers
from shoal.node.server.config.config import Config
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.effects import ClosePeerLink, OpenPeerLink, SendToPeer
from shoal.node.server.state.link_login import LinkLogin

MAX_UNSENT_BYTES = 1024 * 1024
MIN_REPLY_TIMEOUT_MS = 2000
_LOOPBACK = {"*": "127.0.0.1", "0.0.0.0": "127.0.0.1", "::*": "::1", "::": "::1"}


def reply_timeout_ms(context: ServerContext) -> int:
    """How long another node may take to reply."""
    return max(context.config.cluster_node_timeout, MIN_REPLY_TIMEOUT_MS)


def client_address_of(peer: Node, config: Config) -> tuple[str, int]:
    """Return the host and client port at which this node can connect to `peer`.

    A node reaches itself by a listener. The address in its view may be old, or work only from outside.
    """
    uses_tls = uses_tls_to_peers(config)
    if not peer.is_myself:
        return peer.ip, Addressing(tls=uses_tls).port(peer)
    source = config.bind_source_addr
    usable = [host for host in config.bind if not source or (":" in host) == (":" in source)]
    host = min(usable, key=lambda host: host.startswith("-"), default="*").removeprefix("-")  # "-": optional
    return _LOOPBACK.get(host, host), config.tls_port if uses_tls else config.port


def printable(text: str | bytes) -> str:
    """The start of another node's message, made safe for a log line or a reply."""
    decoded = text if isinstance(text, str) else text.decode("utf-8", "replace")
    return "".join(filter(str.isprintable, decoded[:200]))


class PeerLink:
    """One connection. Output may be queued before it is established."""

    def __init__(self, context: ServerContext, link_id: int, peer: Node, login: LinkLogin) -> None:
        self.context = context
        self.login = login
        self.id = link_id
        self.peer = peer
        self._reader = hiredis.Reader()
        self.input: deque[object] = deque()
        """The replies or messages that have arrived, after those of the login."""
        self.partial_bytes = 0
        """About how much of the next one has arrived."""
        self.unsent_bytes = 0
        self.error: str | None = None
        """Why the connection has ended, if it has."""

    # --- called by the runtime ---------------------------------------------------------------------

    def received(self, data: bytes) -> None:
        """Parse incoming bytes: first the proof of the cluster secret, then login replies, then the rest."""
        proof = self.login.proof
        if proof.is_pending:
            self._write(proof.receive(data))
            if proof.failure:
                self.closed(proof.failure)
            return
        self._reader.feed(data)
        self.partial_bytes += len(data)
        try:
            while (reply := self._reader.gets()) is not False:
                if self.login.awaited_replies:
                    self.login.take_reply(str(reply) if isinstance(reply, hiredis.ReplyError) else "")
                else:
                    self.input.append(reply)
                self.partial_bytes = 0
        except (hiredis.ProtocolError, TypeError) as error:  # TypeError: a map with an unhashable key
            self.closed(str(error))

    def sent(self, size: int) -> None:
        """Note that the socket has taken `size` bytes of the queued output."""
        self.unsent_bytes -= size

    def closed(self, reason: str) -> None:
        """Mark the link as failed, and keep the first reason. Its owner must still close it."""
        self.error = self.error or reason

    # --- called by its owner -----------------------------------------------------------------------

    @property
    def has_room(self) -> bool:
        """Whether a bulk sender may queue more, or should wait for the socket."""
        return self.unsent_bytes < MAX_UNSENT_BYTES

    def send(self, data: bytes) -> None:
        """Queue commands. They wait until the peer has proved the cluster secret, if there is one."""
        self._write(self.login.proof.send(data))

    def _write(self, data: bytes) -> None:
        if data:
            self.unsent_bytes += len(data)
            self.context.effects.append(SendToPeer(self.id, data))


class PeerLinks:
    """The open connections."""

    def __init__(self, context: ServerContext) -> None:
        self._context = context
        self._ids = count(1)
        self.by_id: dict[int, PeerLink] = {}

    def connect(self, peer: Node, credentials: tuple[bytes, ...] = (), *, is_trial: bool = False) -> PeerLink:
        """Open a link, and send its login: AUTH with `credentials`, or else with this node's own.

        A trial logs in as a replica would, to find out whether the peer would let this node replicate.
        """
        login = LinkLogin(self._context, peer, credentials, as_replica=is_trial)
        link = PeerLink(self._context, next(self._ids), peer, login)
        self.by_id[link.id] = link
        self._context.effects.append(OpenPeerLink(link.id, *client_address_of(peer, self._context.config)))
        link.send(encode_commands(login.commands))
        return link

    def close(self, link: PeerLink) -> None:
        """Close a link. Output that is still unsent is dropped."""
        del self.by_id[link.id]
        self._context.effects.append(ClosePeerLink(link.id))

    @contextmanager
    def open(self, peer: Node, credentials: tuple[bytes, ...] = ()) -> Iterator[PeerLink]:
        """Connect for the duration of the block."""
        link = self.connect(peer, credentials)
        try:
            yield link
        finally:
            self.close(link)
