"""Changing what a node is: a primary, or the replica of one."""

from __future__ import annotations

from typing import TYPE_CHECKING

from shoal.cluster.effects import Level, Note
from shoal.node.resp.replies import CommandError
from shoal.node.server.clients.client_state import BlockReason
from shoal.node.server.effects import RoleChanged

if TYPE_CHECKING:
    from shoal.node.server.server import Server

_UNBLOCKED = "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)"


def become_primary(server: Server) -> None:
    """Go on as a primary with the data there is. Harmless for a node that is one."""
    if server.is_primary:
        return
    server.gates.is_primary = True
    server.keyspace.local_expiries.clear()
    server.replication.stop_following()
    if server.cluster is None:
        server.config.replicaof = None
    server.effects += [Note(Level.NOTICE, "MASTER MODE enabled"), RoleChanged()]


def follow_primary(server: Server, host: str, port: int) -> None:
    """Become a replica of this node, or change to it. Harmless if it is followed already."""
    primary_link = server.replication.primary_link
    if primary_link is not None and (primary_link.host, primary_link.port) == (host, port):
        return
    if server.is_primary:
        server.gates.is_primary = False
        server.effects.append(RoleChanged())
        _end_waits(server)
        server.keys_in_flight.give_up()
    server.replication.follow(host, port)
    if server.cluster is None:
        server.config.replicaof = (host, port)
    server.effects.append(Note(Level.NOTICE, f"Connecting to MASTER {host}:{port}"))


def _end_waits(server: Server) -> None:
    """On a replica, who waits for replicas or for a key would wait in vain, or for what another decides."""
    for reason in (BlockReason.WAIT, BlockReason.KEYS):
        for session in server.blocked.waiting_for(reason):
            server.blocked.end_wait_in_vain(session, CommandError(_UNBLOCKED))
            session.close_after_reply()
