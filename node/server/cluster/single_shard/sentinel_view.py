"""The shard in Sentinel's terms: one primary, its replicas, and every node as a Sentinel.

Source: Redis documentation, "High availability with Redis Sentinel", "Sentinel API".
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from shoal.cluster.routing import sole_owner
from shoal.cluster.settings import DEFAULT_PRIORITY
from shoal.node.server.cluster.single_shard.command_check import why_unavailable
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session

if TYPE_CHECKING:
    from shoal.cluster.state.health import HealthReport
    from shoal.cluster.state.node import Node
    from shoal.cluster.state.view import ClusterView

Fields = dict[str, str | int]

UNKNOWN_ADDRESS = ("?", 0, 0)
"""What Sentinel shows for a primary that a replica has not named yet."""


def known_view(context: ServerContext) -> ClusterView | None:
    """Return what this node knows of the cluster as a Sentinel, or None.

    While its files load, a single shard names the primary in nodes.conf, like a Sentinel that restarts. If
    that was the node itself, it cannot tell who has taken over.
    """
    if context.cluster is not None:
        return context.cluster.view
    view = context.saved_view
    if view is None or not context.config.cluster_single_shard:
        return None
    return None if sole_owner(view) in (None, view.myself) else view


class SentinelView:
    """Builds Sentinel's replies for one client. Its connection decides which addresses it gets."""

    def __init__(
        self, context: ServerContext, session: Session | None = None, *, on_sentinel_port: bool = False
    ) -> None:
        view = known_view(context)
        assert view is not None
        self._context = context
        self._session = session
        self._view = view
        self._cluster = context.cluster
        self._on_sentinel_port = session.is_on_sentinel_port if session else on_sentinel_port
        self.name = context.config.cluster_sentinel_name
        self.myself = view.myself
        self.primary = sole_owner(self._view)
        """None unless one node owns all slots."""

    @property
    def sentinels(self) -> list[Node]:
        """The other nodes. On the Sentinel port, only those that have one too."""
        others = [node for node in self._view.others() if node.ip and not node.handshake]
        return [node for node in others if self.sentinel_address(node)]

    def _report_of(self, node: Node) -> HealthReport | None:
        """Return a node's latest health report, which has its Sentinel port and the state of its link."""
        return None if self._cluster is None else self._cluster.report_of(node)

    def sentinel_address(self, node: Node) -> tuple[str, int] | None:
        """Where a node answers as a Sentinel. None if the client needs a Sentinel port that it lacks."""
        host, port = self.address(node)
        if not self._on_sentinel_port:
            return host, port
        report = self._report_of(node)
        return (host, report.sentinel_port) if report is not None and report.sentinel_port else None

    @property
    def usable_sentinels(self) -> int:
        """The voters that this node reaches, including itself."""
        return len(self._view.reachable_voters)

    @property
    def quorum(self) -> int:
        return self._view.quorum

    def is_down(self, node: Node) -> bool:
        """Whether clients should avoid a node. One that is out of touch cannot vouch for the primary."""
        if self._cluster is None:
            # This node is still loading its files.
            return node.is_failing or node.is_myself
        if node is not self.primary:
            return node.is_failing
        if node.is_myself:
            # It takes no writes while its promotion is pending, or it copies a server outside the cluster.
            return bool(why_unavailable(self._context, is_write=True)) or not self._context.gates.is_primary
        return node.is_failing or not self._view.state_ok

    def has_address(self, node: Node) -> bool:
        """Whether the node's address is known. False once another node answers at its address."""
        return node.is_myself or bool(node.ip)

    def is_announced(self, replica: Node) -> bool:
        """Whether to list a replica for clients. It needs an address, and must not ask to be hidden."""
        report = self._report_of(replica)
        return self.has_address(replica) and (report is None or report.is_announced)

    def address(self, node: Node) -> tuple[str, int]:
        """Return the host and port to report to Sentinel clients.

        For a node without an address, this is the last one. Never send a client there.
        """
        session = self._session
        addressing = self._context.addressing_for(session)
        if not self.has_address(node):
            ip, tcp_port, tls_port = (node.connection.former_address or UNKNOWN_ADDRESS)[:3]
            return ip, (tls_port or tcp_port) if addressing.tls else (tcp_port or tls_port)
        host = addressing.hostname(node) if addressing.endpoint_type == "hostname" else ""
        # A node learns its own IP address only from its peers.
        reached_at = session.local_address.rpartition(":")[0].strip("[]") if session else ""
        return host or addressing.ip(node) or reached_at, addressing.port(node)

    def describe_primary(self, primary: Node) -> Fields:
        """Return the fields of SENTINEL MASTER. The quorum is a majority of the nodes that may vote."""
        return {
            **self._describe(primary, self.name, "master"),
            **self._reported_role(primary, "master"),
            "config-epoch": primary.config_epoch,
            "num-slaves": len(primary.replicas),
            "num-other-sentinels": len(self.sentinels),
            "quorum": self.quorum,
            "failover-timeout": self._context.config.cluster_manual_failover_timeout,
            "parallel-syncs": max(len(primary.replicas), 1),
        }

    def describe_replica(self, replica: Node) -> Fields:
        """Return the fields of one entry of SENTINEL REPLICAS."""
        host, port = self.address(replica.shard_primary)
        has_link, down_ms = self._link_of(replica)
        return {
            **self._describe(replica, self.host_and_port(replica), "slave"),
            **self._reported_role(replica, "slave"),
            "master-link-down-time": down_ms,
            "master-link-status": "ok" if has_link else "err",
            "master-host": host,
            "master-port": port,
            "slave-priority": self._cluster.priority_of(replica) if self._cluster else DEFAULT_PRIORITY,
            "slave-repl-offset": replica.replication_offset,
            "replica-announced": 1,
        }

    def _link_of(self, replica: Node) -> tuple[bool, int]:
        """Whether its primary link is up, and for how long it has been down."""
        report = self._report_of(replica)
        if report is not None and not replica.is_failing:
            return report.has_link, report.link_down_ms
        if replica.is_failing:
            return False, self._age_ms(replica)
        # Another server. Its packets give only hints.
        has_link = replica.replication_offset > 0 and not replica.failure.has_lost_primary
        return has_link, 0 if has_link else self._age_ms(replica.shard_primary)

    def describe_sentinel(self, node: Node) -> Fields:
        """Return the fields of one entry of SENTINEL SENTINELS."""
        return {
            **self._describe(node, node.id, "sentinel"),
            "last-hello-message": self._age_ms(node),
            "voted-leader": "?",
            "voted-leader-epoch": 0,
        }

    def host_and_port(self, node: Node) -> str:
        host, port = self.address(node)
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"

    def _describe(self, node: Node, name: str, role: str) -> Fields:
        """Return the fields that Sentinel reports for a node in any role."""
        address = self.sentinel_address(node) if role == "sentinel" else None
        host, port = address or self.address(node)
        now_ms = self._context.keyspace.steady_ms
        flags = {
            "s_down": node.is_failing if role == "sentinel" else self.is_down(node),
            "o_down": node.fail and role == "master",
            role: True,
            "disconnected": self._cluster is not None and not node.connected,
        }
        return {
            "name": name,
            "ip": host,
            "port": port,
            "runid": node.id,
            "flags": ",".join(flag for flag, is_set in flags.items() if is_set),
            "link-pending-commands": 0,
            "link-refcount": 1,
            "last-ping-sent": now_ms - node.contact.ping_sent_ms if node.contact.ping_sent_ms else 0,
            "last-ok-ping-reply": self._age_ms(node),
            "last-ping-reply": self._age_ms(node),
            "down-after-milliseconds": self._context.config.cluster_node_timeout,
        }

    def _reported_role(self, node: Node, role: str) -> Fields:
        """Return Sentinel's fields about a node's last reported role.

        Every packet on the bus reports its sender's role.
        """
        age_ms = self._age_ms(node)
        return {"info-refresh": age_ms, "role-reported": role, "role-reported-time": age_ms}

    def _age_ms(self, node: Node) -> int:
        """The time since the node was last heard."""
        heard_ms = max(node.contact.data_received_ms, node.contact.pong_received_ms, node.created_ms)
        return 0 if node.is_myself else max(self._context.keyspace.steady_ms - heard_ms, 0)
