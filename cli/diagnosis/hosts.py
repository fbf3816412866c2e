"""Problems with a node's process, disk, memory or clock."""

from __future__ import annotations

from collections.abc import Iterator
from math import inf
from statistics import median_high

from shoal.cli.console.wording import size
from shoal.cli.diagnosis.finding import Finding
from shoal.cli.observe.cluster_poll import ClusterPoll
from shoal.cli.observe.wording import duration
from shoal.cli.topology.conditions import CRASH_LOOP, crash_looping
from shoal.cluster.state.history import Kind, Tag

CLOCK_TOLERANCE_SECONDS = 5
CLOCK_MEMORY_SECONDS = 600
_DISK_STATUS = {
    "aof_last_write_status": "It refuses writes with MISCONF until it can write the AOF",
    "rdb_last_bgsave_status": "Its last snapshot failed, so it may refuse writes with MISCONF",
    "aof_last_bgrewrite_status": "Its last AOF rewrite failed",
    "cluster_config_save_status": "It cannot save nodes.conf",
}


def disk_errors(poll: ClusterPoll) -> Iterator[Finding]:
    """Report the nodes that cannot write their AOF, a snapshot or nodes.conf."""
    for member, report in poll.live.items():
        has_failed_snapshot = report.fields.get("rdb_last_bgsave_status") == "err"
        errors = [
            note for note in report.recent_events(Kind.DISK, member.id) if Tag.SNAPSHOT not in note.tags
        ]
        if has_failed_snapshot:  # unlike the other errors, this one is recorded only once
            history = report.recent_events(Kind.DISK, member.id, inf)
            errors += [note for note in history if Tag.SNAPSHOT in note.tags][-1:]
        evidence = [note.text for note in errors]
        evidence += [text for name, text in _DISK_STATUS.items() if report.fields.get(name) == "err"]
        if not evidence:
            continue
        if member.slots:
            why_no_failover = report.recent_event_texts(Kind.NO_ELECTION, member.id)
            evidence += why_no_failover[-1:]
        if any(Tag.NO_SPACE in note.tags for note in errors):
            cause = "disk-full"
            summary = f"The disk of {member} is full."
            advice = "Free space in its data directory. The node needs no restart."
        else:
            cause = "disk-error"
            summary = f"{member} cannot write to its disk."
            advice = "Check the free space and the permissions of its data directory. Its log has the error."
        if has_failed_snapshot:
            advice += " Then send it BGSAVE."
        withholds_votes = (
            report.fields.get("cluster_config_save_status") == "err"
            or "failed-nodes-conf" in report.conditions
        )
        yield Finding(cause, summary, evidence, advice, [member.id], can_stop_cluster=withholds_votes)


def crash_loops(poll: ClusterPoll) -> Iterator[Finding]:
    """Report the nodes that keep restarting, whether or not they are up right now."""
    for node_id in sorted(crash_looping(poll.states) & poll.members.keys()):
        member = poll.members[node_id]
        summary = CRASH_LOOP.summary(member)
        yield Finding(
            CRASH_LOOP.code, summary, [], CRASH_LOOP.remedy, [node_id], can_stop_cluster=bool(member.slots)
        )


def full_memory(poll: ClusterPoll) -> Iterator[Finding]:
    """Report the primaries that have reached maxmemory, and may not evict."""
    for member, report in poll.live.items():
        used = report.number("used_memory") - report.number("mem_not_counted_for_evict")
        limit = report.number("maxmemory")
        is_full = 0 < limit <= used
        may_evict = report.fields.get("maxmemory_policy") != "noeviction"
        if member in poll.primaries and is_full and not may_evict:
            yield Finding(
                "memory-full",
                f"{member} has reached maxmemory.",
                [f"It uses {size(used)} of {size(limit)}, and refuses most writes with OOM"],
                "Raise maxmemory, choose a maxmemory-policy that evicts, or "
                + ("move slots to other nodes." if poll.is_cluster else "delete keys."),
                [member.id],
            )


def wrong_clocks(poll: ClusterPoll) -> Iterator[Finding]:
    """Report clock skew, and clocks that were set back.

    The reference is the median of the nodes, because the tool's own clock may be wrong too.
    """
    offsets = {member: each.clock - each.time for member, each in poll.live.items() if each.clock}
    median = median_high(offsets.values()) if offsets else 0
    tolerance = CLOCK_TOLERANCE_SECONDS + max((each.round_trip for each in poll.live.values()), default=0)
    for member, report in poll.live.items():
        skew = offsets.get(member, median) - median
        jumps = report.recent_events(Kind.CLOCK, member.id, CLOCK_MEMORY_SECONDS)[-1:]
        evidence = [note.text for note in jumps]
        if abs(skew) > tolerance:
            evidence.append(f"It is {duration(abs(skew))} {'ahead of' if skew > 0 else 'behind'} other nodes")
        if skew > tolerance:
            cause = "clock-ahead"
            state = "is ahead"
            effect = "early"
        elif any(Tag.SET_BACK in note.tags for note in jumps):
            cause = "clock-set-back"
            state = "was set back"
            effect = "late"
        elif skew < -tolerance:
            cause = "clock-set-back"
            state = "is behind"
            effect = "late"
        else:
            continue
        yield Finding(
            cause,
            f"The clock of {member} {state}.",
            [*evidence, f"Keys can expire {effect}, because an expiry is a point in time"],
            "Keep the clocks of all hosts in sync with NTP.",
            [member.id],
        )
