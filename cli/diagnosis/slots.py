"""Problems with the ownership of slots."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from shoal.cli.diagnosis.finding import Finding
from shoal.cli.diagnosis.reachability import is_down
from shoal.cli.observe.survey import Member, Survey
from shoal.cli.observe.wording import listing, slot_names
from shoal.cli.topology.health import find_open_slots

_RESHARD_PAUSE_SECONDS = 10


def is_resharding(survey: Survey, node_id: str) -> bool:
    """Whether a tool is moving slots key by key from or to this node."""
    reading = survey.members[node_id].reading if node_id in survey.members else None
    return reading is not None and reading.time - reading.keys_moved_at < _RESHARD_PAUSE_SECONDS


def equal_epochs(survey: Survey) -> Iterator[Finding]:
    by_epoch: defaultdict[int, list[Member]] = defaultdict(list)
    for member in survey.live:
        if survey.is_cluster and member.line.ranges:
            by_epoch[member.line.config_epoch].append(member)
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


def uncovered_slots(survey: Survey) -> Iterator[Finding]:
    if survey.uncovered:
        yield Finding(
            "uncovered-slot",
            f"No node owns {slot_names(survey.uncovered)}.",
            ["Clients get CLUSTERDOWN for these keys, and with cluster-require-full-coverage for all keys"],
            _how_to_cover(survey),
            slots=survey.uncovered,
            can_stop_cluster=True,
        )


def _how_to_cover(survey: Survey) -> str:
    """`shoal fix` looks for keys only on primaries."""
    owners = {owner.id for owner in survey.owners}
    replicas = (each for each, reading in survey.live.items() if each.line.primary_id and reading.node.keys)
    fix = f"shoal fix {survey.topology.seed}"
    if holders := [each for each in replicas if each.shard not in owners and survey.live[each].is_link_down]:
        return (
            f"Their keys may be on {listing(holders)}. First send CLUSTER FAILOVER TAKEOVER to the one with "
            f"the newest data. Only then: {fix}"
        )
    if survey.keeps_layout and (not owners or len(survey.live) < len(survey.members)):
        return f"Start the nodes that had them. To give up their keys instead: {survey.give_up_command}"
    if owners:
        return f"Assign an owner: {fix}"
    return "Form a cluster with shoal create, or join one with shoal add-node."


def open_routes(survey: Survey) -> dict[tuple[str, str], int]:
    """The open slots, by the ids of their source and their target."""
    routes: defaultdict[tuple[str, str], int] = defaultdict(int)
    for opened in find_open_slots(survey.topology):
        routes[opened.source, opened.target] |= 1 << opened.slot
    return routes


def open_slots(survey: Survey) -> Iterator[Finding]:
    for (source, target), slots in open_routes(survey).items():
        if is_resharding(survey, source) or is_resharding(survey, target):
            continue
        yield Finding(
            "open-slot",
            survey.with_names(f"The move of {slot_names(slots)} from {source} to {target} is still open."),
            ["Clients can get ASK for keys that the source lacks, and TRYAGAIN for several keys"],
            f"If no reshard is running, finish the move: shoal fix {survey.topology.seed}",
            [source, target],
            slots,
        )


def stalled_migrations(survey: Survey) -> Iterator[Finding]:
    for job in survey.migrations:
        target = survey.members.get(job.target)
        if target is not None and is_down(survey, target):
            yield Finding(
                "stalled-migration",
                f"The migration of {slot_names(job.slots)} waits for {target}.",
                [f"Its state is {job.state}", job.message],
                f"Bring {target} back. For other ways out: shoal check {survey.topology.seed}",
                [job.source, job.target],
                job.slots,
            )


def stale_views(survey: Survey) -> Iterator[Finding]:
    """The news of a reshard takes a moment to reach all nodes."""
    stale: defaultdict[int, list[Member]] = defaultdict(list)
    settled = [owner for owner in survey.owners if not is_resharding(survey, owner.id)]
    for member, reading in survey.live.items():
        wrong = 0
        for owner in settled:
            line = reading.lines.get(owner.id)
            if line is None or line.ranges != owner.line.ranges:
                wrong |= owner.slots & ~(line.slot_bits if line else 0)
        if wrong:
            stale[wrong].append(member)
    for slots, members in stale.items():
        yield Finding(
            "stale-view",
            f"The owner of {slot_names(slots)} is out of date on {listing(members)}.",
            ["Clients that ask there are not sent to the owner"],
            f"Check the cluster bus. If it works: shoal fix {survey.topology.seed}",
            [member.id for member in members],
            slots,
        )
