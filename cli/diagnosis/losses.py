"""Warnings for a cluster that serves, but has lost data."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from shoal.cli.diagnosis.finding import Finding
from shoal.cli.observe.cluster_poll import ClusterPoll
from shoal.cli.observe.fields import as_number
from shoal.cluster.state.history import Kind, Tag

MEMORY_SECONDS = 24 * 3600
_EVENTS = (
    (
        "lost-keys",
        Kind.ROLE,
        Tag.SERVES_EMPTY,
        "Start its former replicas with their files. They keep their keys aside, for shoal restore.",
    ),
    (
        "evicted-for-slots",
        Kind.MIGRATION,
        Tag.EVICTS,
        "Raise its maxmemory before more slots arrive, or keep more shards.",
    ),
)


def lost_keys(poll: ClusterPoll) -> Iterator[Finding]:
    """Warn of recent events that may have lost keys, and of backups that a replica made before a sync."""
    for member, report in poll.live.items():
        for cause, kind, tag, advice in _EVENTS:
            if notes := report.recent_event_texts(kind, member.id, MEMORY_SECONDS, tag=tag):
                summary = f"The shard of {member} may have lost keys in the last 24 hours."
                yield Finding(cause, summary, notes[-1:], advice, [member.id], is_warning=True)
        if report.number("rdb_kept_copies"):
            notes = report.recent_event_texts(Kind.REPLICATION, member.id, MEMORY_SECONDS)
            evidence = [text for text in notes if ".kept-" in text]
            yield Finding(
                "kept-copy",
                f"{member} has kept keys aside that other nodes may lack.",
                evidence or ["They are in its data directory, in a file such as dump.rdb.kept-1"],
                f"If keys are missing: shoal restore {poll.topology.seed} FILE. That also brings back those"
                " that clients have deleted since. Then delete the file.",
                [member.id],
                is_warning=True,
            )


def recent_loss(info: Mapping[str, str]) -> str:
    """Return the report of discarded writes in a node's INFO, or an empty string if it has no recent one."""
    is_recent = as_number(info.get("discarded_writes_seconds_ago")) < MEMORY_SECONDS
    return info.get("discarded_writes", "") if is_recent else ""


def discarded_writes(poll: ClusterPoll) -> Iterator[Finding]:
    """Warn of the writes that a node has recently discarded. The cluster is healthy by now."""
    for member, report in poll.live.items():
        latest = recent_loss(report.fields)
        if not latest:
            continue
        seconds = report.number("discarded_writes_seconds_ago")
        events = report.recent_events(Kind.ROLE, member.id, MEMORY_SECONDS)
        texts = [note.text for note in events if {Tag.DISCARDS, Tag.MAY_DISCARD}.intersection(note.tags)]
        yield Finding(
            "discarded-writes",
            f"{member} has reported a loss of writes, {seconds:.0f} seconds ago.",
            texts or [f"It {latest}"],
            "Check what clients wrote just before the failure. WAIT or durable mode protects such writes.",
            [member.id],
            is_warning=True,
        )
