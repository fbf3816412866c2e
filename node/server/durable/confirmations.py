"""A primary's markers: sends them, counts their acknowledgments and keeps the members up to date.

A marker (`replication/marker_log.py`) is *confirmed* once a write quorum has applied it.

The *members* are the shard's nodes that count for quorums, like a Raft configuration. Each marker names them.
A *write quorum* is the primary and `cluster-durable-replicas` other members. A *takeover quorum* elects the
leader of a term, and overlaps with every write quorum. A node that lacks the marker in the cluster's fencing
table may not lead.

As in Raft, a *term* is a period with one leader. The *fencing table* is a record, kept by a quorum of the
cluster's voters, of the marker that a shard's next leader must have. The *holders* of a marker are the nodes
that have applied it, and `Members.copies` is the size of a write quorum.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from shoal.cluster.durable.shard_nodes import nodes_in_shard
from shoal.cluster.effects import Level
from shoal.cluster.state.handoff_state import Stage
from shoal.cluster.state.markers import Marker, Members, Term
from shoal.cluster.state.term_state import TermState
from shoal.cluster.state.view import ClusterView
from shoal.cluster.voters import fencing
from shoal.node.implementation import IS_COMPILED
from shoal.node.server.replication.replication import Replication
from shoal.node.server.state.context import ServerContext

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.server.native.tally import Tally
else:
    from shoal.node.server.durable.tally import Tally

MAX_WAITING_TIMES = 1000
"""Keys can still be evicted while nothing is confirmed, so markers can pile up for days."""


class Confirmations(Tally):
    """A primary's markers and members. It lasts until the node is demoted, which may be several terms."""

    def __init__(self, context: ServerContext, view: ClusterView, replication: Replication) -> None:
        super().__init__(context, replication.stream, MAX_WAITING_TIMES)
        self._context = context
        self._view = view
        self._replication = replication
        self._members_changed_at = 0
        """The sequence number of the first marker with the current term and members."""
        self._last_without_writes = 0
        """The sequence number of the last marker for which no reply waits."""
        self._stream.needs_marker = True  # the data that we start with may be unconfirmed

    @property
    def is_waiting(self) -> bool:
        """Whether any write is still unconfirmed."""
        return bool(self._unconfirmed)

    @property
    def needed_sequence(self) -> int:
        """The marker for which a new reply must wait: the first one after the latest write.

        How it arises: a marker is also sent when the members change, or a replica connects. A shard that
        lacks a write quorum cannot confirm it.
        Why it matters: if replies waited for it, the repair of such a shard would stop its reads.
        The rule: no reply waits for a marker that follows no write, and such a marker starts no outage.
        Why it is safe: all that the reply can show precedes a confirmed marker. The members change by the
        holders of their markers (`update_members`), whether or not a reply waits for those.
        """
        stream = self._stream
        if stream.needs_marker:
            return stream.needed_sequence
        return self._unconfirmed[-1][0] if self._unconfirmed else stream.confirmed_sequence

    @property
    def is_steady(self) -> bool:
        """Whether the current term and members are confirmed, and so is each marker without writes."""
        marker = self._marker
        is_current = marker is not None and marker.term == self._view.promised_term
        last_special = max(self._members_changed_at, self._last_without_writes)
        return is_current and self._stream.confirmed_sequence >= last_special

    @property
    def waited_ms(self) -> int:
        """The age of the oldest unconfirmed write."""
        return self._context.keyspace.steady_ms - self._unconfirmed[0][1] if self._unconfirmed else 0

    @property
    def working_replicas(self) -> set[str]:
        """The replicas that can confirm writes now."""
        term = self._view.promised_term
        online = {each.node_id for each in self._stream.attached if each.is_online and each.term == term}
        return {node.id for node in self._view.myself.replicas if node.id in online and not node.is_failing}

    @property
    def has_enough_replicas(self) -> bool:
        """Whether the working replicas could confirm a write. A new one cannot stand in for a member."""
        nodes = {self._view.myself.id, *self.working_replicas}
        marker = self._marker
        return len(nodes) >= self._quorum_size and (marker is None or self._is_quorum(marker, nodes))

    # --- sending -----------------------------------------------------------------------------------

    @property
    def _may_send(self) -> bool:
        """Whether the stream accepts a marker, and this node may confirm it.

        This node counts as a holder of each marker that it sends.
        """
        return not self._stream.is_frozen and self._replication.markers.may_confirm

    def send_marker(self, state: TermState) -> None:
        """Send a marker if one is needed and allowed."""
        stream = self._stream
        marker = self._marker
        term = state.leading
        if stream.needs_marker:
            self._start_waiting(stream.needed_sequence)
        if term is None:
            return
        # Each shard counts its terms from 1, so an equal term of another shard is a new one.
        if marker is None or marker.term != term or marker.shard != state.shard:
            if self._may_send:
                self._begin_term(state, term)
        elif (stream.needs_marker or stream.has_new_replica) and self._may_send:
            self._send(term, marker.shard, marker.members)

    def send_last_marker(self) -> None:
        """Send a final marker when durable mode is turned off.

        Later writes get no markers. Without this one, an absent replica that misses them would look up to
        date when the mode is turned on again.
        """
        if self._marker is not None and not self._stream.is_frozen:
            self._send(self._marker.term, self._marker.shard, self._marker.members)

    def _begin_term(self, state: TermState, term: Term) -> None:
        """Send the first marker of a term.

        Keep the members of the last term. They may change once this marker has reached their quorum.

        A shard's first term, and one that TAKEOVER has forced, begin with this node as the only member.
        """
        stream = self._stream
        last = self._stream.marker
        if stream.history.backlog is None:  # earlier writes have advanced no offset, so take a new ID
            stream.restart_history()
            stream.keep_backlog()
        self._replication.psync_server.disconnect_other_terms(term)
        self._acknowledged.clear()
        stream.needs_marker = True
        if last is None or last.shard != state.shard or term == state.forced:
            self._send(term, state.shard, (Members(frozenset([term.node]), self._quorum_size),))
        else:
            self._send(term, state.shard, last.members)
        self._excuse_removed_members(state)

    def _send(self, term: Term, shard: str, members: tuple[Members, ...]) -> None:
        """Append the next marker to the replication stream, and note whether it changes term or members."""
        last = self._marker
        if self._stream.needs_marker:
            marker = self._next_marker(term, shard, members)
        else:
            self.sequence += 1
            self._last_without_writes = self.sequence
            marker = self._marker = Marker(self.sequence, term, shard, members)
        if last is None or last.term != term or last.members != members:
            self._members_changed_at = marker.sequence
        self._replication.markers.send(marker)

    # --- acknowledgments --------------------------------------------------------------------------

    def confirm_if_unused(self, state: TermState) -> bool:
        """Confirm our own markers if this is a lone node without slots or keys. Return whether it is.

        Tools send FUNCTION RESTORE to a new primary before it has a replica, and SETSLOT to all primaries.
        The leftovers of a migration do not count: deleting them needs a confirmed marker.
        """
        view = self._view
        marker = self._marker
        if marker is None or len(state.nodes) > 1 or view.myself.slot_count or view.importing:
            return False
        stages = {handoff.stage for handoff in view.handoffs.values()}
        is_migrating = bool(stages - {Stage.TRIMMING, Stage.DISCARDING})
        has_own_keys = not stages and len(self._context.keyspace) > 0
        if is_migrating or has_own_keys:
            return False
        if state.nodes | marker.ids != {view.myself.id}:
            return False
        self._stream.confirmed_sequence = self.sequence
        self._unconfirmed.clear()
        return True

    @property
    def _quorum_size(self) -> int:
        """The size of a write quorum, including this node."""
        return self._context.config.cluster_durable_replicas + 1

    @property
    def _stalled(self) -> frozenset[str]:
        """The IDs of the replicas whose replication makes no progress."""
        assert self._context.cluster is not None
        return self._context.cluster.stalled_replicas

    # --- members -----------------------------------------------------------------------------------

    def _excuse_removed_members(self, state: TermState) -> None:
        """Update which members a write quorum must wait for.

        Without the fencing table, we trust the operator that a removed member will not return.
        """
        self._in_shard = nodes_in_shard(self._view, state)
        if self._marker is not None and fencing.is_in_force(self._view):
            self._in_shard |= self._marker.ids

    def marker_for_fencing(self, state: TermState) -> Marker | None:
        """The first marker with the current term and members, once it has as many copies as a write needs.

        The fencing table fences every node that lacks it. So other replicas count only in place of members
        that have failed or stalled. Returns None while it lacks copies, and once it has been reported.
        """
        marker = self._marker
        nodes = self._view.nodes
        changed_at = self._members_changed_at
        if marker is None or not self._view.is_self_managing or marker.term != state.leading:
            return None
        reported = state.replicated_marker
        if reported is not None and reported.position == (marker.term, changed_at):
            return None
        holders = self._holders(marker, changed_at)
        in_shard = nodes_in_shard(self._view, state)
        alive = {node for node in in_shard if node in nodes and not nodes[node].is_failing}
        alive -= self._stalled - holders
        for members in marker.members:
            has_stand_ins = len(members.ids & alive) < members.copies <= len(holders)
            may_use_stand_ins = has_stand_ins and fencing.is_in_force(self._view)
            if not (members.is_write_quorum(holders, in_shard) or may_use_stand_ins):
                return None
        return marker._replace(sequence=changed_at)

    def update_members(self, state: TermState) -> None:
        """Take the next step towards the wanted members, if the last step has reached a write quorum.

        How it arises: replicas are added and removed, and the nodes learn of that at different times.
        Why it matters: a takeover quorum of the old members need not overlap with a write quorum of the new.
        The rule: first a marker names both, and every quorum must be one of both. Once a write quorum has it,
        no node with an older marker can win a term. Only then does a marker name the new members alone.
        A marker that is agreed in the fencing table has the same effect, and needs none of the old members.
        If too many of the new members have failed or left, the change is undone.

        Source: joint consensus, in Ongaro and Ousterhout's Raft paper (2014).
        """
        marker = self._marker
        if marker is None or marker.term != state.leading or not self._may_send:
            return
        self._excuse_removed_members(state)
        if self._has_wanted_members(state, marker):
            return
        holders = self._holders(marker, self._members_changed_at)
        position = marker.term, self._members_changed_at
        is_agreed = state.agreed_marker is not None and state.agreed_marker.position == position
        if not (is_agreed or self._is_quorum(marker, holders)):
            return
        if len(marker.members) > 1:
            self._leave_joint_consensus(state, marker, holders)
            return
        current = marker.members[0]
        wanted = self._wanted_members(state, current)
        if wanted != current:
            self._send(marker.term, marker.shard, (current, wanted))

    def _has_wanted_members(self, state: TermState, marker: Marker) -> bool:
        """Whether the members are already as wanted. This quick test spares most calls of `_wanted_members`.

        It holds if the members are exactly the shard's nodes, none is stalled or detached, and none is
        surplus.
        """
        ids, copies = marker.members[0]
        if len(marker.members) > 1 or ids != state.nodes or state.detached or self._stalled:
            return False
        are_known = self._view.myself.id in ids and ids <= self._view.nodes.keys()
        return are_known and copies == self._quorum_size and len(ids) < 2 * copies

    def _leave_joint_consensus(self, state: TermState, marker: Marker, holders: set[str]) -> None:
        """Name the new members alone, or the old ones again if too few new ones have the joint `marker`."""
        old = marker.members[0]
        new = marker.members[-1]
        in_shard = nodes_in_shard(self._view, state)
        holders = holders & in_shard
        departing_holders = (old.ids & holders) - new.ids
        drops_needed_copy = departing_holders and len(new.ids & holders) < new.copies
        must_undo = drops_needed_copy or not new.is_write_quorum(holders, in_shard)
        members = old if must_undo else new
        self._send(marker.term, marker.shard, (members,))
        self._context.log(Level.NOTICE, f"Durable mode: the members are {', '.join(sorted(members.ids))}.")

    def _wanted_members(self, state: TermState, current: Members) -> Members:
        """Return the members that the shard should have.

        Replicas that have caught up are added. A failed or stalled member stays until it is replaced. So does
        one that the cluster is taking out of the shard (`detached`).
        """
        nodes = self._view.nodes
        working = self.working_replicas & self._acknowledged.keys() & state.nodes
        ids = {self._view.myself.id, *working, *(current.ids & nodes_in_shard(self._view, state))}
        in_sync = working - self._stalled - {state.detached}
        if len(in_sync) >= self._quorum_size - 1:
            ids.discard(state.detached)
            desired = self._view.desired_state
            has_all_replicas = desired is not None and len(in_sync) >= desired.layout.replicas
            if has_all_replicas and fencing.is_in_force(self._view):
                ids -= self._stalled  # a takeover quorum would otherwise need one of them
                ids &= nodes.keys()  # we cannot detach a member that was lost before we could meet it
        failed = sorted(node for node in ids - working if node in nodes and nodes[node].fail)
        # With more than `2 * copies - 1` members, a takeover would need more nodes than a write.
        surplus = max(len(ids) - (2 * self._quorum_size - 1), 0)
        return Members(frozenset(ids.difference(failed[:surplus])), self._quorum_size)
