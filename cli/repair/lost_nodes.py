"""What `shoal fix` does about nodes that are gone, before it looks at single slots.

A replica that answers takes over from its lost primary, so its keys stay. A cluster with a layout also
forgets the lost nodes, which may be most of its voters, and gets a new shard for each that it has lost.
Any cluster forgets the lost nodes that a durable shard waits for. The shard goes on with its newest copy.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import chain

from shoal.cli.console.output import Printer
from shoal.cli.diagnosis.durability import durable_shards
from shoal.cli.diagnosis.failover import awaited_by_quorums
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.client import Command
from shoal.cli.observe.cluster_poll import ClusterPoll, poll_from_view
from shoal.cli.repair.plan import Repair
from shoal.cli.repair.successors import missing_targets
from shoal.cli.tasks import for_each
from shoal.cli.topology.conditions import InfoByNode
from shoal.cli.topology.discovery import Cluster, expect_text
from shoal.cli.topology.health import format_ranges
from shoal.cli.topology.info_fields import parse_info
from shoal.cli.topology.key_counts import keys_to_move
from shoal.cli.topology.liveness import refuse_if_running, running_but_unreachable
from shoal.cli.topology.readiness import read_states
from shoal.cli.topology.replicas import newest_first, require_loaded
from shoal.cli.topology.views import LiveNode, Topology
from shoal.cluster.slot_sets import ALL_SLOTS, bits_of, ranges_of, slots_of
from shoal.support.error_texts import KnownError

_AGREEMENT_TIMEOUT = 5.0


@dataclass(frozen=True, slots=True)
class Recovery:
    """The replicas that take over, and the ids to forget."""

    successors: Sequence[LiveNode] = ()
    forgotten: Sequence[str] = ()

    @property
    def slots(self) -> int:
        """The slot set that the successors get."""
        return bits_of(slot for node in self.successors for slot in slots_of(_slots_of_primary(node)))

    @property
    def sentences(self) -> list[str]:
        return [
            *(f"Let {node.address} take over from {node.entry.primary_id}" for node in self.successors),
            *(f"Forget {node}" for node in self.forgotten),
        ]


def absent_owners(view: Topology) -> set[str]:
    """Return the IDs of the unanswering primaries whose slots no answering primary claims.

    All views count, because the seed may have joined too late to know them.
    """
    unowned = ALL_SLOTS & ~view.claimed_bits
    owners = {entry.id for node in view.nodes for entry in node.view if entry.slot_bits & unowned}
    return owners - {node.id for node in view.nodes}


async def require_down(cluster: Cluster) -> None:
    """Raise CliError unless every absent node whose keys a forced repair would give up is really down."""
    if running_but_unreachable(cluster.view) & _absent_key_holders(cluster.view):
        view = await cluster.load()  # the others may have noticed a failure while we waited for the node
        refuse_if_running(view, _absent_key_holders(view))


def _absent_key_holders(view: Topology) -> set[str]:
    """Return the absent owners of slots and targets of open slots, and the replicas of both."""
    primaries = absent_owners(view) | missing_targets(view).keys()
    return primaries | _replicas_in_any_view(view, primaries)


def _replicas_in_any_view(view: Topology, primaries: set[str]) -> set[str]:
    return {entry.id for node in view.nodes for entry in node.view if entry.primary_id in primaries}


def _slots_of_primary(node: LiveNode) -> int:
    """Return the slots that a replica would claim with TAKEOVER: its primary's, in its own view."""
    return sum(entry.slot_bits for entry in node.view if entry.id == node.entry.primary_id)


async def _read_info(cluster: Cluster) -> dict[str, Mapping[str, str]]:
    async def read(node: LiveNode) -> tuple[str, Mapping[str, str]]:
        return node.id, parse_info(expect_text(await cluster.connection(node.id).call("INFO")))

    return dict(await for_each(cluster.view.nodes, read))


async def plan_recovery(cluster: Cluster) -> Recovery:
    """Choose the replicas to promote, and the lost nodes that the cluster would otherwise wait for."""
    view = cluster.view
    states = await read_states(cluster)
    poll = poll_from_view(view, states)
    forgotten = _awaited_by_durable_shards(poll)
    if poll.is_self_managing:
        forgotten |= awaited_by_quorums(poll) | _lost_shards(poll)
    elif view.nodes[0].cluster_info.get("cluster_voting", "primaries") != "primaries":
        forgotten |= awaited_by_quorums(poll)
    return Recovery(_choose_successors(view, states), sorted(forgotten))


def _choose_successors(view: Topology, states: InfoByNode) -> list[LiveNode]:
    """Return the replica with the newest data of each absent primary."""
    answering = {node.id for node in view.nodes}
    taken = view.claimed_bits
    orphans = [
        node
        for node in view.replicas
        if node.entry.primary_id not in answering and _slots_of_primary(node) & ~taken
    ]
    for node in orphans:
        if node.id not in states:
            raise CliError(f"cannot read INFO from {node.address}, which may have the newest data")
    require_loaded(orphans)
    successors = []
    for node in newest_first(orphans, states):
        if not _slots_of_primary(node) & taken:  # otherwise its view is old, and it would win others' slots
            successors.append(node)
            taken |= _slots_of_primary(node)
    return successors


def _awaited_by_durable_shards(poll: ClusterPoll) -> set[str]:
    """Return the lost nodes that block a durable shard. One without a primary only needs a takeover."""
    leaderless = absent_owners(poll.topology)
    findings = (each for each in durable_shards(poll) if leaderless.isdisjoint(each.nodes))
    return {node for each in findings for node in each.awaited}


def _lost_shards(poll: ClusterPoll) -> frozenset[str]:
    """Return the members that are down, of the shards whose primary is too, or has restarted empty."""
    view = poll.topology
    primaries = set(poll.down_among(absent_owners(view)))
    primaries |= {
        node.id
        for node in view.primaries
        if not node.may_have_keys and node.cluster_info.get("cluster_state") == "fail"
    }
    return poll.down_among(primaries | _replicas_in_any_view(view, primaries))


async def apply_recovery(cluster: Cluster, recovery: Recovery) -> None:
    """Promote the successors with TAKEOVER, and then make all nodes forget the lost ones."""
    for node in recovery.successors:
        await cluster.connection(node.id).call("CLUSTER", "FAILOVER", "TAKEOVER")
    if recovery.successors:
        await cluster.wait_for_agreement(_AGREEMENT_TIMEOUT)
    commands: list[Command] = [("CLUSTER", "FORGET", node) for node in recovery.forgotten]
    if commands:
        for node in cluster.view.nodes:
            for reply in await cluster.connection(node.id).call_many(commands):
                if isinstance(reply, ReplyError) and not _is_harmless_refusal(reply):
                    raise reply
    await cluster.load()


def _is_harmless_refusal(error: ReplyError) -> bool:
    """Whether FORGET failed on a node that never knew the lost one, or still follows it.

    The latter forgets it through gossip. These errors are Redis's, and have no code of their own.
    """
    return KnownError.UNKNOWN_NODE.matches(error) or KnownError.IS_OWN_PRIMARY.matches(error)


async def report_kept_copies(
    cluster: Cluster, repairs: Sequence[Repair], printer: Printer, *, is_accepted: bool
) -> None:
    """If the repairs have started slots empty, name the nodes with a kept copy, which may have their keys."""
    if not any(repair.is_unused for repair in repairs):
        return
    info = await _read_info(cluster)
    for node in cluster.view.nodes:
        if info[node.id].get("rdb_kept_copies", "0") != "0":
            printer.loss(
                f"{node.address} has a kept copy, which may have keys of those slots. "
                f"See shoal why cluster {cluster.seed}",
                is_accepted=is_accepted,
            )


async def refuse_to_drop_keys(cluster: Cluster, repairs: Sequence[Repair]) -> None:
    """Raise CliError if a loading node or a replica may have keys of the slots that would start empty.

    The plan cannot know, because it counts only the keys of primaries that have loaded their data.
    """
    unowned = ALL_SLOTS & ~cluster.view.claimed_bits
    if not unowned:
        return
    info = await _read_info(cluster)
    for node in cluster.view.nodes:
        if info[node.id].get("loading") == "1":
            raise CliError(
                f"{node.address} is loading, and may have keys of slots without an owner; wait for it"
            )
    primaries = {node.id for node in cluster.view.primaries}
    for node in cluster.view.replicas:
        is_orphan = node.entry.primary_id not in primaries
        slots = [each.slot for each in repairs if each.is_unused or (is_orphan and unowned >> each.slot & 1)]
        counts = await keys_to_move(cluster, node.id, slots) if node.keys or "db0" in info[node.id] else []
        if held := bits_of(slot for slot, keys in zip(slots, counts, strict=False) if keys):
            raise CliError(
                f"the replica {node.address} has keys of slots that have no owner",
                [
                    f"The slots: {format_ranges(ranges_of(held)):.200}",
                    "Send CLUSTER FAILOVER TAKEOVER to the replica with the newest data, and run this again.",
                ],
            )


async def claim_unused(cluster: Cluster, repairs: Sequence[Repair]) -> list[Repair]:
    """Assign the empty slots that have no owner in any view, and return the other repairs.

    This uses no transaction. A node that has joined a cluster without a quorum refuses those until some node
    has slots.
    """
    known = 0
    for entry in chain.from_iterable(node.view for node in cluster.view.nodes):
        known |= entry.slot_bits
    simple = {
        each.slot: each.owner
        for each in repairs
        if each.is_unused and not (each.close or known >> each.slot & 1)
    }

    async def claim(owner: str) -> None:
        ranges = ranges_of(bits_of(slot for slot, node in simple.items() if node == owner))
        await cluster.connection(owner).call("CLUSTER", "BUMPEPOCH")
        await cluster.connection(owner).call("CLUSTER", "ADDSLOTSRANGE", *chain.from_iterable(ranges))

    await for_each(sorted(set(simple.values())), claim)
    return [each for each in repairs if each.slot not in simple]
