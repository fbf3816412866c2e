"""Problems with the ownership of slots."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace

from shoal.cli.diagnosis.finding import Finding, LastResort
from shoal.cli.diagnosis.reachability import forced_repair
from shoal.cli.observe.cluster_poll import ClusterPoll, Member
from shoal.cli.observe.wording import listing, slot_names
from shoal.cli.topology.health import find_open_slots
from shoal.cli.topology.remedies import (
    node_command,
    shell_command,
)
from shoal.cluster.slot_sets import ranges_of, ranges_to_bits

_RESHARD_PAUSE_SECONDS = 10


def is_resharding(poll: ClusterPoll, node_id: str) -> bool:
    """Whether a tool is moving slots key by key from or to this node."""
    report = poll.members[node_id].report if node_id in poll.members else None
    return report is not None and report.time - report.keys_moved_at < _RESHARD_PAUSE_SECONDS


def equal_epochs(poll: ClusterPoll) -> Iterator[Finding]:
    """Report a config epoch collision that the primaries have not resolved."""
    by_epoch: defaultdict[int, list[Member]] = defaultdict(list)
    for member in poll.live:
        if poll.is_cluster and member.entry.ranges:
            by_epoch[member.entry.config_epoch].append(member)
    for epoch, members in by_epoch.items():
        if len(members) > 1:
            yield Finding(
                "equal-epochs",
                f"{listing(members)} have the same config epoch, {epoch}.",
                [
                    "The greater epoch wins a slot, so a conflict between them cannot be decided",
                    "Primaries repair this as soon as they exchange a packet",
                ],
                "Restore the cluster bus between them. Move no slots until then.",
                [member.id for member in members],
            )


def uncovered_slots(poll: ClusterPoll) -> Iterator[Finding]:
    """Report the slots that have no owner. The remedy depends on where their keys may be."""
    if not poll.uncovered:
        return
    finding = Finding(
        "uncovered-slot",
        f"No node owns {slot_names(poll.uncovered)}.",
        ["Clients get CLUSTERDOWN for these keys, and with cluster-require-full-coverage for all keys"],
        "Form a cluster with shoal create, or join one with shoal add-node.",
        slots=poll.uncovered,
        can_stop_cluster=True,
    )
    has_absent_nodes = len(poll.live) < len(poll.members)
    if primary := poll.reference.redirects_to:
        yield replace(
            finding,
            summary=f"{poll.topology.seed} was removed from its cluster, and owns no slots.",
            evidence=["It redirects its clients to that cluster until it stops"],
            advice=f"Stop it, or add it again with shoal add-node. See shoal why cluster {primary}",
        )
    elif orphans := _orphaned_replicas(poll):
        advice = (
            f"Their keys may be on {listing(orphans)}. First send CLUSTER FAILOVER TAKEOVER to the one with "
            f"the newest data. Only then: {_fix_command(poll)}"
        )
        yield replace(finding, advice=advice)
    elif has_absent_nodes or (poll.is_self_managing and not poll.owners):
        yield replace(finding, advice="Start the nodes that had them.", last_resort=forced_repair(poll))
    elif poll.owners:
        yield replace(finding, advice="Assign an owner.", safe_command=_fix_command(poll))
    else:
        yield finding


def _orphaned_replicas(poll: ClusterPoll) -> list[Member]:
    """Return the replicas with keys whose primary has no slots. `shoal fix` looks only at primaries."""
    owners = {owner.id for owner in poll.owners}
    return [
        member
        for member, report in poll.live.items()
        if member.entry.primary_id and member.shard not in owners and report.node.keys and report.is_link_down
    ]


def _fix_command(poll: ClusterPoll) -> str:
    return shell_command("fix", poll.topology.seed, "--yes")


def stray_keys(poll: ClusterPoll) -> Iterator[Finding]:
    """Warn of the keys that a primary has kept in slots of other shards, for example from an old snapshot."""
    for member, report in poll.live.items():
        condition = report.conditions.get("stray-keys")
        if condition is None or not condition.slots or is_resharding(poll, member.id):
            continue
        # If a slot's owner is down, or still moves keys here, these may be the only copies.
        served = sum(owner.slots for owner in poll.owners if owner is not member and owner in poll.live)
        for slots in open_routes(poll).values():
            served &= ~slots
        bounds = _enclosing_ranges(condition.slots, within=served)
        trim = LastResort(
            "If the owners have the data, delete the stray keys with TRIMSLOTS. This loses them for good",
            node_command(report.node.address, "TRIMSLOTS", "RANGES", len(bounds) // 2, *bounds),
            gives_up=(),  # no client can read these keys, and each slot's owner answers
        )
        yield Finding(
            "stray-keys",
            f"{member} has stale keys in {slot_names(condition.slots)}, which it does not own.",
            ["No client can read them, but they use memory, and block an atomic migration back to this node"],
            "List them with CLUSTER GETKEYSINSLOT. If they are the only copies, move them to their owners "
            f"with shoal fix {poll.topology.seed} --search-multiple-owners --force.",
            [member.id],
            condition.slots,
            is_warning=True,
            last_resort=trim if bounds else None,
        )


def _enclosing_ranges(slots: int, *, within: int) -> list[int]:
    """Return the first and the last of these slots in each range of `within`, which keeps a command short."""
    bounds = []
    for allowed in ranges_of(within):
        if found := ranges_of(slots & ranges_to_bits([allowed])):
            bounds += [found[0][0], found[-1][1]]
    return bounds


def open_routes(poll: ClusterPoll) -> dict[tuple[str, str], int]:
    """The open slots, by the ids of their source and their target."""
    routes: defaultdict[tuple[str, str], int] = defaultdict(int)
    for opened in find_open_slots(poll.topology):
        routes[opened.source, opened.target] |= 1 << opened.slot
    return routes


def open_slots(poll: ClusterPoll) -> Iterator[Finding]:
    """Report the slots that are still marked as migrating or importing, although no keys move."""
    for (source, target), slots in open_routes(poll).items():
        if is_resharding(poll, source) or is_resharding(poll, target):
            continue
        is_reachable = all(owner in poll.live for owner in poll.owners)
        yield Finding(
            "open-slot",
            poll.with_addresses(f"The move of {slot_names(slots)} from {source} to {target} is still open."),
            ["Clients can get ASK for keys that the source lacks, and TRYAGAIN for several keys"],
            "If no reshard is running, finish the move." if is_reachable else "Start the missing primaries.",
            [source, target],
            slots,
            safe_command=_fix_command(poll) if is_reachable else "",
        )


def stalled_migrations(poll: ClusterPoll) -> Iterator[Finding]:
    """Report the atomic migrations whose target is down.

    A source that has granted its slots waits for the target's shard, however long that takes.
    """
    for job in poll.migrations:
        target = poll.members.get(job.target)
        if target is None or not poll.is_down(target.id):
            continue
        is_granted = job.state == "failover-granted"
        forget = LastResort(
            "Only if its shard is gone for good, forget it. This loses the writes that only that shard had",
            shell_command("call", poll.topology.seed, "CLUSTER", "FORGET", target.id),
            gives_up=[each.id for each in (target, *poll.replicas_of(target))],
        )
        yield Finding(
            "stalled-migration",
            f"The migration of {slot_names(job.slots)} waits for {target}.",
            [f"Its state is {job.state}", job.message],
            f"Bring {target} back.",
            [job.source, job.target],
            job.slots,
            last_resort=forget if is_granted else None,
            awaited=frozenset([target.id] if is_granted else []),
        )


def stale_views(poll: ClusterPoll) -> Iterator[Finding]:
    """Report the nodes whose slot map has a wrong owner.

    Owners in a running reshard are skipped, because gossip takes a moment to reach all nodes.
    """
    stale: defaultdict[int, list[Member]] = defaultdict(list)
    settled = [owner for owner in poll.owners if not is_resharding(poll, owner.id)]
    for member, report in poll.live.items():
        wrong = 0
        for owner in settled:
            entry = report.entries.get(owner.id)
            if entry is None or entry.ranges != owner.entry.ranges:
                wrong |= owner.slots & ~(entry.slot_bits if entry else 0)
        if wrong:
            stale[wrong].append(member)
    for slots, members in stale.items():
        yield Finding(
            "stale-view",
            f"The owner of {slot_names(slots)} is out of date on {listing(members)}.",
            ["Clients that ask there are not sent to the owner"],
            f"Check the cluster bus. If it works: shoal fix {poll.topology.seed}",
            [member.id for member in members],
            slots,
        )
