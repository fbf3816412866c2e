"""With a minority lost for good, a shard that can serve safely does so.

Whether it can is decided from what the simulator knows, not from what the nodes believe about each other. A
node *works* if it runs and its disk takes writes. The nodes supply only what they have agreed on: the voters,
the members and the term. A shard can serve safely if a majority of the voters works, and:

- In the default mode, a working node has its data. That is its primary, unless it restarted empty. Or it is a
  replica that was in sync within the validity limit before the primary failed, and has kept that data in
  memory, in its AOF or in the snapshot of a shutdown. It must know of all its primary's slots, and have
  been connected during or after their import. If all its nodes work, whatever they have is its data.
  Where waiting for the primary may save writes, the replica need not take over: if the primary has shut down
  with its data in its files and the replica is at another offset, or if the replica has restarted and the
  primary has outlived its last sync. Redis lets no restarted replica take over, nor one that has long been
  out of sync. So outside a single shard, both may also wait unless the primary's files cannot have more.
- In durable mode, a write quorum of the members works. They must also be all members, or include the leader
  of the latest term, or a takeover quorum of complete ones. A node stays complete through a clean shutdown
  with files, a kill that leaves its AOF whole, and a power failure with `appendfsync always`.
  With a layout, spares stand in for the other members, and a majority of the keepers must work.

With `cluster-require-full-coverage`, that must hold for all shards.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

from shoal.cli.torture.history import Operation, Outcome
from shoal.cluster.slot_sets import ALL_SLOTS
from tests.sim.actors.clients import BUSY_SLOTS
from tests.sim.checkers import Checker, Step, Violation
from tests.sim.checkers.datasets import Append, appends_of, is_in_sync, owns
from tests.sim.checkers.restarts import has_current_aof
from tests.sim.nodes.node import Ending, Node

if TYPE_CHECKING:
    from tests.sim.harness.world import World

SERVE_BASE_MS = 10_000
SERVE_TIMEOUTS = 10
RETIRE_TIMEOUTS = 3
NOTICE_TIMEOUTS = 2
"""A shard that serves only until it notices the loss does not pass."""
RETRY_TIMEOUTS = 4
"""A replica whose validity ends sooner may not get a second attempt in time."""


def _owned_or_imported_slots(node: Node) -> int:
    slots = node.view.myself.slot_bits | node.view.importing_bits
    for handoff in node.view.handoffs.values():
        slots |= handoff.slots
    return slots


class Copies(Checker):
    """Knows how recent each node's data is, and whether the node can vouch for it."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.in_sync_ms: dict[Node, float] = {}
        """For a replica, a time at which its primary had nothing that it lacks now."""
        self.streamed_slots: dict[Node, int] = {}
        """For a replica, the slots that its primary owned or was importing when their link was last up."""
        self.failed_ms: dict[Node, int] = {}
        self._complete: dict[Node, str] = {}
        """The shard for which each node is complete. A spare is so only for its own, empty one."""
        self._copied_ms: dict[Node, int] = {}
        self._shard_ids: dict[Node, str] = {}
        self._held: dict[Node, set[Append]] = {}
        self._final_offsets: dict[Node, int] = {}
        """For a replica, the offset at which its primary has shut down with its files after their sync."""
        self._outlived: set[Node] = set()
        """The replicas whose primary has run since their last sync."""
        self._outlived_at_ms: dict[Node, int] = {}
        """When a replica's own power failure has put it into that set."""
        self._restarted: set[Node] = set()
        """The nodes that have not synced since their start."""
        self._crashed: set[Node] = set()
        """The nodes that have not synced since a crash."""

    def may_wait_like_redis(self, node: Node, primary: Node, since_ms: int) -> bool:
        """Whether Redis Cluster would not elect the replica from then on, and that may save writes.

        A replica does not know whether its primary has files, so one without any counts too.
        """
        config = node.server.config
        factor = config.cluster_replica_validity_factor
        if config.cluster_single_shard or not factor or primary.is_responsive:
            return False
        is_late = since_ms - self.in_sync_ms[node] > (factor - RETRY_TIMEOUTS) * config.cluster_node_timeout
        if not (is_late or node in self._restarted):
            return False
        if node in self._crashed or node in self._outlived:
            return True
        record = node.view.records.get(node.view.myself.shard_id)
        if record is not None and record.is_saved:
            return False
        is_behind = node.server.replication.history.offset < primary.server.replication.history.offset
        return is_behind or not primary.cluster.settings.allows_early_replacement

    def may_wait_for_primary(self, node: Node) -> bool:
        """Whether the replica's primary has, or may have, saved writes that the replica lacks."""
        if not node.server.config.cluster_replica_validity_factor:
            return False
        offset = node.server.replication.history.offset
        is_behind = self._final_offsets.get(node, offset) != offset
        return is_behind or (node in self._outlived and node in self._restarted)

    def _peers_of(self, primary: Node) -> list[Node]:
        shard_id = primary.view.myself.shard_id
        nodes = self.world.nodes
        return [node for node in nodes if node is not primary and node.view.myself.shard_id == shard_id]

    def is_complete(self, node: Node) -> bool:
        """A node's own claim only adds to what is expected of it. `restarts.py` checks that it is true."""
        terms = node.cluster.machine.durable_state
        return node in self._complete or (terms is not None and terms.is_complete)

    def _find_outlived(self) -> None:
        for primary in self.world.alive:
            for node in self._peers_of(primary) if primary.view.myself.owns_slots else ():
                if not node.is_responsive or self.world.source_of(node) is not primary:
                    self._outlived.add(node)

    def review(self) -> None:
        self._find_outlived()
        for node in self.world.alive:
            if (source := self.world.source_of(node)) is None:
                continue
            self.streamed_slots[node] = _owned_or_imported_slots(source)
            if is_in_sync(node, source):
                self.in_sync_ms[node] = self.world.scheduler.now
                self._shard_ids[node] = node.view.myself.shard_id
                self._final_offsets.pop(node, None)
                self._outlived.discard(node)
                self._restarted.discard(node)
                self._crashed.discard(node)

    def stepped(self, step: Step) -> None:
        """A replica that leaves its shard gives up the open slots, so its copy is void even if it returns."""
        if source := self.world.source_of(step.node):
            self.streamed_slots[step.node] = _owned_or_imported_slots(source)
        if self._shard_ids.get(step.node) != step.node.view.myself.shard_id:
            self.in_sync_ms.pop(step.node, None)
        if self._complete.get(step.node) != step.node.view.myself.shard_id:
            self._complete.pop(step.node, None)

    def converged(self) -> None:
        self.review()
        self._complete = {node: node.view.myself.shard_id for node in self.world.operator.members}

    def promoted(self, node: Node) -> None:
        self.in_sync_ms.pop(node, None)

    def replacing_dataset(self, node: Node, source: Node) -> None:
        self._complete.pop(node, None)
        self._copied_ms[node] = self.world.scheduler.now
        self.in_sync_ms.pop(node, None)

    def ended(self, node: Node, ending: Ending) -> None:
        self.failed_ms[node], self._held[node] = self.world.scheduler.now, appends_of(node)
        has_snapshot = ending is Ending.SHUTDOWN and bool(node.server.config.save)
        has_files = has_snapshot or has_current_aof(node, loses_power=ending is Ending.POWER_FAILURE)
        if not (has_snapshot or has_current_aof(node, loses_power=False)):
            self.in_sync_ms.pop(node, None)
        self._record_outliving(node, ending)
        if ending is Ending.SHUTDOWN:
            self._record_shutdown(node)
        else:
            self._crashed.add(node)
        could_save = not node.cluster.save_error and node.storage.free_bytes is None
        # After a full sync, the first tick may only start the new AOF. The second notes that it is whole.
        had_ticks = self.world.scheduler.now > self._copied_ms.get(node, 0) + 2 * self.world.options.tick_ms
        if self.is_complete(node) and has_files and could_save and had_ticks:
            self._complete[node] = node.view.myself.shard_id
        else:
            self._complete.pop(node, None)

    def _record_outliving(self, node: Node, ending: Ending) -> None:
        """A primary that loses power in the same moment as its replica does not outlive it."""
        now_ms = self.world.scheduler.now
        was_outlived = node in self._outlived
        self._find_outlived()
        if ending is not Ending.POWER_FAILURE:
            return
        if not was_outlived:
            self._outlived_at_ms[node] = now_ms
        for peer in self._peers_of(node) if node.view.myself.owns_slots else ():
            if self._outlived_at_ms.get(peer) == now_ms:
                self._outlived.discard(peer)

    def _record_shutdown(self, node: Node) -> None:
        """A replica cannot tell a running primary from one that has just lost power."""
        primary = node.view.myself.primary
        if primary is not None and node.view.has_live_link(primary):
            self._outlived.add(node)
        if node.server.is_primary and node.server.replication.progress().has_current_files:
            for replica in self._peers_of(node):
                self._final_offsets[replica] = node.server.replication.history.offset

    def erased(self, node: Node, *, keeps_identity: bool) -> None:
        self._complete.pop(node, None)

    def started(self, node: Node) -> None:
        self._restarted.add(node)
        held, loaded = self._held.pop(node, set()), appends_of(node)
        if held.isdisjoint(loaded):
            self.in_sync_ms.pop(node, None)
        elif node in self.in_sync_ms:
            operations = self.world.clients.history.operations
            lost_ms = [1000 * operations[int(value)].invoked for _, value in held - loaded]
            self.in_sync_ms[node] = min([self.in_sync_ms[node], *lost_ms])


class Availability:
    """Call `require` when nothing more will fail or return."""

    def __init__(self, world: World, copies: Copies) -> None:
        self._world, self._copies = world, copies
        self._probes: dict[int, Operation] = {}
        self._began_ms = 0

    def require(self) -> None:
        """Each shard that can serve safely must accept a write, and its working nodes follow its primary."""
        world, timeout_ms = self._world, self._world.options.node_timeout_ms
        limit_ms, since_ms, judged = SERVE_BASE_MS + SERVE_TIMEOUTS * timeout_ms, {}, set()
        self._probes.clear()
        self._began_ms = world.scheduler.now
        world.run(NOTICE_TIMEOUTS * timeout_ms)
        while True:
            self._copies.review()
            world.operator.supply(self._stopped_shards())
            owners = self._able_owners()
            judged |= owners.keys()
            problems = {shard: text for shard in owners if (text := self._problem(shard, owners[shard]))}
            since_ms = {shard: since_ms.get(shard, world.scheduler.now) for shard in problems}
            if not problems:
                break
            for shard, problem in problems.items():
                if world.scheduler.now > since_ms[shard] + limit_ms:
                    lost = [node for node in world.nodes if not self._works(node)]
                    raise Violation(f"without {lost}, a shard could serve for {limit_ms} ms, but {problem}")
            world.run(world.options.tick_ms)
        world.counts["shards that served without a node"] += sum(
            not all(map(self._works, world.nodes)) for _ in judged
        )

    def needs_no_lost_node(self) -> bool:
        """After `require`: whether all slots are served, and no migration waits for a node."""
        slots = sum(node.view.myself.slot_bits for node in self._able_owners().values() if self._works(node))
        return slots == ALL_SLOTS and not any(node.view.handoffs for node in self._world.alive)

    # --- what a shard must do ----------------------------------------------------------------------

    def _problem(self, shard: int, owner: Node) -> str:
        world, probe = self._world, self._probes.get(shard)
        slots = [slot for slot in BUSY_SLOTS if owns(owner, slot) and not self._is_moving(slot)]
        if not slots:
            return ""
        has_written = probe and probe.outcome is Outcome.ACKNOWLEDGED and probe.node == owner.name
        if owner.is_alive and not has_written and not world.clients.are_waiting:
            self._probes[shard] = world.clients.probe(owner, slots[0])
        if not self._works(owner):
            return f"no node has replaced {owner}"
        for node in self._nodes_of(owner):
            if node is not owner and self._works(node) and world.source_of(node) is not owner:
                return f"{node} does not follow {owner}"
        return "" if has_written else f"{owner} accepts no write"

    def _is_moving(self, slot: int) -> bool:
        """The other side of a migration may be among the lost nodes."""
        views = [node.view for node in self._world.nodes]
        return any(slot in view.migrating or slot in view.importing for view in views) or any(
            record.slots >> slot & 1 for view in views for record in view.handoffs.values()
        )

    # --- whether it can ----------------------------------------------------------------------------

    def _owners(self) -> tuple[dict[int, Node], int]:
        """Return the latest primary of each shard by lineage, and all their slots. The nodes may be lost."""
        world, owners, covered = self._world, {}, 0
        for node in sorted(world.nodes, key=self._rank_of_claim, reverse=True):
            if node.view.myself.slot_bits & ~covered and world.lineages.of(node) not in owners:
                owners[world.lineages.of(node)] = node
                covered |= node.view.myself.slot_bits
        return owners, covered

    def _can_serve(self, owner: Node) -> bool:
        has_data = self._has_quorums if self._world.options.durable_replicas else self._has_data
        return self._has_votes(owner) and has_data(owner)

    def _able_owners(self) -> dict[int, Node]:
        """Return the latest primary of each shard that can serve safely, by lineage."""
        owners, covered = self._owners()
        able = {shard: node for shard, node in owners.items() if self._can_serve(node)}
        is_whole = able == owners and covered == ALL_SLOTS
        return able if is_whole or not self._world.options.directives["cluster_require_full_coverage"] else {}

    def _stopped_shards(self) -> list[list[Node]]:
        """Return the working nodes of each shard that cannot serve safely."""
        owners, _ = self._owners()
        stopped = [owner for owner in owners.values() if not self._can_serve(owner)]
        return [list(filter(self._works, self._nodes_of(owner))) for owner in stopped]

    def _rank_of_claim(self, node: Node) -> tuple[bool, int]:
        """A node may have won an election and died before any working node heard of that."""
        epoch, views = node.view.myself.config_epoch, [each.view for each in self._world.alive]
        return any(
            node.id in view.nodes and view.nodes[node.id].config_epoch >= epoch for view in views
        ), epoch

    def _works(self, node: Node) -> bool:
        return node.is_responsive and node.storage.free_bytes is None

    def _nodes_of(self, owner: Node) -> list[Node]:
        """Without those that an operator has reset, removed or sent to another shard."""
        return [
            node
            for node in self._world.operator.members
            if node.view.myself.shard_id == owner.view.myself.shard_id and owner.id in node.view.nodes
        ]

    def _has_votes(self, owner: Node) -> bool:
        """An operator may have left a voter that does not know the shard."""
        shard = [node for node in self._nodes_of(owner) if self._works(node)]
        voters = [
            voter
            for voter in self._world.nodes
            if self._works(voter)
            and all(node.id in voter.view.nodes and voter.id in node.view.nodes for node in shard)
        ]
        ids = {voter.id for voter in voters}
        groups = [group for voter in voters for group in voter.view.voter_groups]
        if self._world.options.durable_replicas:
            groups += [
                group for voter in voters for group in voter.view.fencing_table.acceptors.groups if group
            ]
        return bool(shard and voters) and all(2 * len(group & ids) > len(group) for group in groups)

    def _has_data(self, owner: Node) -> bool:
        world, nodes = self._world, self._nodes_of(owner)
        if self._works(owner) and (len(owner.server.keyspace) or all(map(self._works, nodes))):
            return True
        factor = owner.server.config.cluster_replica_validity_factor or inf
        oldest_ms = self._copies.failed_ms.get(owner, 0) - factor * world.options.node_timeout_ms
        return any(
            self._works(node)
            and world.lineages.of(node) == world.lineages.of(owner)
            and self._copies.in_sync_ms.get(node, -inf) > oldest_ms
            and not self._copies.may_wait_for_primary(node)
            and not self._copies.may_wait_like_redis(node, owner, self._began_ms)
            and not owner.view.myself.slot_bits & ~node.view.myself.shard_primary.slot_bits
            and not owner.view.myself.slot_bits & ~self._copies.streamed_slots[node]
            for node in nodes
        )

    def _had_time_to_retire(self, nodes: list[Node]) -> bool:
        """Whether the working nodes ran long enough after each loss to save that it no longer counts."""
        failed_ms, wait_ms = self._copies.failed_ms, RETIRE_TIMEOUTS * self._world.options.node_timeout_ms
        return not any(
            0 <= failed_ms.get(node, inf) - failed_ms.get(lost, -inf) < wait_ms
            for lost in nodes
            for node in nodes
            if self._works(node) and not self._works(lost)
        )

    def _has_lost_all_members(self, owner: Node, working: set[str]) -> bool:
        """Whether no member in the shard's newest marker works. A replaced one may lack confirmed writes."""
        markers = [node.server.replication.stream.marker for node in self._nodes_of(owner)]
        markers = [each for each in markers if each and each.shard == owner.view.myself.shard_id]
        if not markers:
            return False
        marker = max(markers, key=lambda each: each.position)
        could_confirm = len(marker.ids) > self._world.options.durable_replicas
        return could_confirm and marker.ids.isdisjoint(working)

    def _has_quorums(self, owner: Node) -> bool:
        """The members may have been changing, so each set that a node of the shard has counts."""
        nodes = self._nodes_of(owner)
        working = {node.id for node in nodes if self._works(node)}
        if self._has_lost_all_members(owner, working):
            return False
        complete = {node.id for node in nodes if self._copies.is_complete(node)} & working
        markers = [node.server.replication.stream.marker for node in nodes if self._works(node)]
        shard = owner.view.myself.shard_id  # until it has synced, a spare has a marker of its own
        sets = [
            members for marker in markers if marker and marker.shard == shard for members in marker.members
        ]
        term, copies = (
            max(node.view.promised_term for node in nodes),
            self._world.options.durable_replicas + 1,
        )
        still_leads = self._works(owner) and owner.cluster.machine.durable_state.leading == term
        return bool(sets) and all(
            len(each.ids & working) >= (1 if self._world.options.layout else copies)
            and (
                still_leads
                or (each.ids <= working and self._had_time_to_retire(nodes))
                or len(each.ids & complete) > len(each.ids) - copies
            )
            for each in sets
        )
