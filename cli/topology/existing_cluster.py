"""Relate the nodes on the command line of `shoal create --if-needed` to a cluster that exists. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from shoal.cli.topology.liveness import Liveness, liveness
from shoal.cli.topology.lost_nodes import is_alone, is_former_identity, known_ids, takeover_advice
from shoal.cli.topology.readiness import sees_whole_cluster
from shoal.cli.topology.views import LiveNode, NodeEntry, Topology
from shoal.cluster.quorum import is_majority
from shoal.cluster.slots import SLOT_COUNT


@dataclass(frozen=True, slots=True)
class ExistingCluster:
    """`view` has the listed members that answer, and `outsiders` the other listed nodes that do."""

    view: Topology
    outsiders: Sequence[LiveNode]

    @property
    def is_single_shard(self) -> bool:
        return self.view.nodes[0].has_single_shard_directive

    @property
    def unread(self) -> list[NodeEntry]:
        """The members that are not listed, or do not answer."""
        entries = {entry.id: entry for node in reversed(self.view.nodes) for entry in node.view}
        read = {node.id for node in self.view.nodes}
        return [
            entry for entry in entries.values() if entry.id not in read and "handshake" not in entry.flags
        ]

    @property
    def down(self) -> list[NodeEntry]:
        return [entry for entry in self.unread if liveness(self.view, entry.id).is_down]

    @property
    def serves(self) -> bool:
        """Whether each slot has a running owner. The state "ok" alone outlasts a failure for a while."""
        is_ok = all(sees_whole_cluster(node.cluster_info) for node in self.view.nodes)
        return is_ok and not any(entry.ranges for entry in self.down)

    @property
    def strangers(self) -> list[LiveNode]:
        """The outsiders that have data or a cluster of their own."""
        members = known_ids(self.view.nodes[0])
        unrelated = (node for node in self.outsiders if members.isdisjoint(known_ids(node)))
        return [node for node in unrelated if node.keys or node.entry.ranges or not is_alone(node)]

    @property
    def replacements(self) -> list[tuple[LiveNode, NodeEntry]]:
        """Each node that has lost its disk, with the entry that the cluster still has for its former ID."""
        return [
            (node, entry)
            for entry in self.down
            for node in (*self.outsiders, *self.view.nodes)
            if is_former_identity(entry, node, self.view)
        ]

    @property
    def may_have_unnoticed_losses(self) -> bool:
        """Whether an outsider may yet turn out to have been one of the unread members."""
        explained = {node.id for node, _ in self.replacements}
        return bool(self.unread) and any(node.id not in explained for node in self.outsiders)

    @property
    def has_lost_a_shard(self) -> bool:
        """Whether all nodes of a shard have lost their disks, so that waiting cannot help."""
        lost = (entry for _, entry in self.replacements if self.has_failed(entry))
        # Right after a failover, one view may show the old owner, and none its replica.
        unclaimed = ~self.view.claimed_bits
        return any(entry.slot_bits & unclaimed and not self._has_copy(entry) for entry in lost)

    @property
    def is_settled(self) -> bool:
        """Whether the cluster serves, and has done all that it does by itself about lost disks."""
        ids = {node.id for node in self.view.nodes}
        if not (self.serves and all(ids <= known_ids(node) for node in self.view.nodes)):
            return False
        if self.is_single_shard:
            is_joining = not all(map(is_alone, self.outsiders))
            return not (is_joining or (self.outsiders and self.unread))
        followed = {node.entry.primary_id for node in self.view.nodes}
        return all(self.has_failed(entry) and entry.id not in followed for _, entry in self.replacements)

    def has_failed(self, entry: NodeEntry) -> bool:
        return liveness(self.view, entry.id) is Liveness.FAILED

    def advice(self) -> list[str]:
        """Return the manual steps that add the outsiders, and remove the members that are lost."""
        seed = self.view.seed
        replaced = {entry.id for _, entry in self.replacements}
        # Without a host name, Redis keeps nothing that would tell which node has taken the address.
        replaced |= {entry.id for entry in self.view.displaced if self.outsiders and not entry.hostname}
        lost = [entry for entry in self.down if entry.id in replaced and self.has_failed(entry)]
        lines = [line for entry in lost if entry.ranges for line in self._advice_for_slots(entry)]
        for node in self.outsiders:
            if obstacle := node.cluster_info.get("cluster_rejoin_obstacle"):
                lines.append(f"{node.address} refuses to rejoin: {obstacle}.")
            role = "" if node.is_witness else " --replica"
            lines.append(f"Add the empty node: shoal add-node {node.address} {seed}{role}")
        lines += [f"Then remove the lost one: shoal del-node {seed} {entry.id}" for entry in lost]
        return lines

    def _has_copy(self, primary: NodeEntry) -> bool:
        """Whether a primary has a replica that has kept its disk, even one that is down."""
        replaced = {entry.id for _, entry in self.replacements}
        entries = (entry for node in self.view.nodes for entry in node.view)
        return any(entry.primary_id == primary.id and entry.id not in replaced for entry in entries)

    def _has_running_replica(self, primary: NodeEntry) -> bool:
        replicas = (entry for entry in self.view.nodes[0].view if entry.primary_id == primary.id)
        return any(not liveness(self.view, entry.id).is_down for entry in replicas)

    def _advice_for_slots(self, lost: NodeEntry) -> list[str]:
        """Say how to serve a lost primary's slots. Its disk may only be unmounted, so the user decides."""
        seed = self.view.seed
        if not self._has_copy(lost):
            fix = f"shoal fix {seed} --fix-with-unreachable-primaries"
            return [f"No node has a copy of the keys of {lost.id[:8]}. To go on without them: {fix}"]
        if not self._has_running_replica(lost):
            return [f"Only a replica that is down has the keys of {lost.id[:8]}. Start it, and try again."]
        voters = frozenset(self.view.voter_ids)
        with_disks = voters - {entry.id for _, entry in self.replacements}
        mode = "--force" if is_majority(voters, with_disks) else "--takeover"
        promote = (
            f"If the files of {lost.id[:8]} are gone for good, promote its replica, which may lack the last "
            f"writes, and run this again: shoal failover {seed} {lost.id} {mode}"
        )
        return [promote, takeover_advice(lost)]


def find_existing_cluster(nodes: Sequence[LiveNode]) -> ExistingCluster | None:
    """Find the cluster of the node that most of the others know. Returns None if no node is in a cluster."""
    known_by = Counter(node_id for node in nodes for node_id in known_ids(node))
    candidates = [node for node in nodes if not is_alone(node) or node.slot_count == SLOT_COUNT]
    if not candidates:
        return None
    seed = max(candidates, key=lambda node: (known_by[node.id], len(known_ids(node))))
    peers = known_ids(seed) - {seed.id}
    members = [seed, *(node for node in nodes if node.id in peers and not is_alone(node))]
    outsiders = [node for node in nodes if node not in members]
    return ExistingCluster(Topology(seed.address, tuple(members)), outsiders)
