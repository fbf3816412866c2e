"""Keeps descriptors for the links to the other nodes while a cluster grows. See `process/file_limit.py`."""

from __future__ import annotations

from shoal.node.runtime.process.file_limit import LINKS_PER_PEER, limit_clients
from shoal.node.runtime.process.log import Log
from shoal.node.server.server import Server

BUS_LINKS_PER_PEER = 2


def count_peers(server: Server) -> int:
    """Return the number of other nodes in the cluster. Zero until it has loaded nodes.conf."""
    if server.cluster is None:
        return 0
    return sum(not node.handshake for node in server.cluster.view.others())


class LinkReserve:
    """Lowers `maxclients` when nodes join, if the limit on open files cannot be raised."""

    def __init__(self, server: Server, log: Log) -> None:
        self._server = server
        self._log = log
        self._peers = 0
        """The greatest number of peers so far."""

    def update(self) -> None:
        """Reserve descriptors for any new peers, and close clients if that has lowered `maxclients`.

        This runs after each change of the topology, of which a reshard makes thousands. So it returns early
        unless the cluster has grown.
        """
        assert self._server.cluster is not None
        if len(self._server.cluster.view.nodes) - 1 <= self._peers:
            return
        self._peers = max(self._peers, count_peers(self._server))
        config = self._server.config
        before = config.maxclients
        limit_clients(config, self._log, self._peers)
        if config.maxclients < before:
            self._close_excess_clients()

    def _close_excess_clients(self) -> None:
        """Close the longest idle clients, if they hold descriptors that the bus needs.

        Clients above the new limit may keep the rest of the reserve. Without links, a new node would take
        this one for failed.
        """
        context = self._server.context
        allowed = context.config.maxclients + (LINKS_PER_PEER - BUS_LINKS_PER_PEER) * self._peers
        sessions = [session for session in context.sessions.values() if not session.closing]
        # Spare the connections of our primary, of replicas and of other nodes' proxies.
        clients = [each for each in sessions if not (each.is_replay or each.is_replica_link or each.is_link)]
        clients.sort(key=lambda session: session.last_seen_ms)
        for session in clients[: max(len(sessions) - allowed, 0)]:
            context.drop(session, "the links to new nodes need its file descriptor")
