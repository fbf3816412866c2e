"""Finds the current members of a shard in a view, even in the middle of a failover."""

from __future__ import annotations

from shoal.cluster.state.handoff_state import Handoff
from shoal.cluster.state.node import Node
from shoal.cluster.state.view import ClusterView
from shoal.support.lazy_dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Shard:
    """The shard that the node `node_id` belonged to when its shard id was `shard_id`."""

    view: ClusterView
    node_id: str
    shard_id: str

    @classmethod
    def of(cls, view: ClusterView, node: Node) -> Shard:
        return cls(view, node.shard_primary.id, node.shard_id)

    def __contains__(self, node: Node) -> bool:
        primary = node.shard_primary
        if self.node_id in (node.id, primary.id):
            return True
        return self.shard_id != "" and self.shard_id in (node.shard_id, primary.shard_id)

    def _matches(self, node: Node) -> bool:
        return node.id == self.node_id or (bool(self.shard_id) and node.shard_id == self.shard_id)

    @property
    def nodes(self) -> list[Node]:
        return [node for node in self.view.nodes.values() if node in self]

    @property
    def slots(self) -> int:
        """The slots of all members. Two of them can have slots while a failover spreads."""
        return sum(node.slot_bits for node in self.nodes)

    @property
    def owner(self) -> Node | None:
        """The newest member that has slots."""
        return max((n for n in self.nodes if n.owns_slots), key=lambda node: node.config_epoch, default=None)

    @property
    def primary(self) -> Node | None:
        """The node that leads the shard, as far as we know. None if all members were forgotten."""
        return max(
            (node.shard_primary for node in self.nodes),
            key=lambda node: (node.is_primary, self._matches(node), node.owns_slots, node.config_epoch),
            default=None,
        )

    @property
    def acting_primary(self) -> Node | None:
        """Like `primary`, but one that has failed gives way to a successor that has no slots."""
        primary = self.primary
        if primary is None or not primary.fail:
            return primary
        primaries = [node for node in self.nodes if node.is_primary]
        return max([primary, *primaries], key=lambda node: node.config_epoch)

    @property
    def working_replicas(self) -> list[Node]:
        """The replicas that may take over. One that is only suspected (PFAIL) may reach the majority."""
        return [node for node in self.nodes if node.is_replica and not (node.fail or node.noaddr)]


def successor_of(view: ClusterView, node: Node) -> Node | None:
    """The node that has replaced `node`, or a replica's primary: it leads that shard with a greater epoch."""
    leader = Shard.of(view, node).acting_primary
    epoch = node.shard_primary.config_epoch
    return leader if leader is not None and leader.is_primary and leader.config_epoch > epoch else None


def own_shard(view: ClusterView) -> Shard:
    return Shard.of(view, view.myself)


def peer_shard(view: ClusterView, handoff: Handoff) -> Shard:
    """Return the shard at the other end of an atomic slot migration."""
    node_id = "" if _has_target_left(view, handoff) else handoff.peer
    return Shard(view, node_id, handoff.peer_shard)


def _has_target_left(view: ClusterView, handoff: Handoff) -> bool:
    """Whether the target of an export has moved to another shard, and a successor has the slots.

    Another shard ID alone does not show that, because the one in the handoff may have been outdated.
    """
    target = view.nodes.get(handoff.peer)
    if not handoff.is_export or target is None or handoff.peer_shard in ("", target.shard_id):
        return False
    owners = (node for node in view.nodes.values() if node.slot_bits & handoff.slots)
    return any(node.shard_id == handoff.peer_shard and not node.is_myself for node in owners)
