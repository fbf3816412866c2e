"""Finds out whether a primary would let this node replicate, before this node replaces a lost one."""

from __future__ import annotations

import hiredis

from shoal.cluster.effects import TryLogin
from shoal.cluster.events import LoginTried
from shoal.cluster.state.node import Node
from shoal.node.replication.psync_client import TRIES_LOGIN
from shoal.node.resp.writer import encode_command
from shoal.node.server.cluster.peer_links import (
    PeerLink,
    PeerLinks,
    printable,
    reply_timeout_ms,
)
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.link_login import own_credentials


class TrialLogin:
    """Tests this node's replication credentials on one primary at a time.

    A witness, which only votes, needs no `masterauth` otherwise, so it may use its own password.
    """

    def __init__(self, context: ServerContext, links: PeerLinks) -> None:
        self._context = context
        self._links = links
        self._link: PeerLink | None = None
        self._deadline_ms = 0

    def begin(self, effect: TryLogin) -> None:
        """Connect to the primary and log in as a replica would, unless a trial is under way."""
        if self._link is not None:
            return
        context = self._context
        config = self._context.config
        credentials = own_credentials(config) if config.cluster_witness else ()
        primary = Node(effect.node, ip=effect.host, tcp_port=effect.tcp_port, tls_port=effect.tls_port)
        self._link = self._links.connect(primary, credentials, is_trial=True)
        self._deadline_ms = context.keyspace.steady_ms + reply_timeout_ms(context)
        self._link.send(encode_command((b"REPLCONF", b"capa", TRIES_LOGIN)))

    def poll(self) -> LoginTried | None:
        """Return the result once it is known, or else None. An empty problem means that the login works."""
        if (link := self._link) is None:
            return None
        errors = (str(reply) for reply in link.input if isinstance(reply, hiredis.ReplyError))
        if error := link.login.refusal or next(errors, ""):
            problem = f"{printable(error).rstrip('.')}. Check masterauth and masteruser"
        elif link.input:
            problem = ""
        elif link.error is not None or self._context.keyspace.steady_ms > self._deadline_ms:
            problem = link.error or "no reply in time"
        else:
            return None
        self._links.close(link)
        self._link = None
        return LoginTried(link.peer.id, problem)
