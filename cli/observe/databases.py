"""Which node has each database above 0. All its keys are on the owner of one slot, its home slot."""

from __future__ import annotations

from dataclasses import dataclass

from shoal.cli.observe.cluster_poll import ClusterPoll
from shoal.cluster.slots import home_slot


@dataclass(frozen=True, slots=True)
class DatabaseRow:
    number: int
    slot: int
    node: str | None
    """The address of the home slot's owner, if it has one."""
    keys: int | None
    """None if the owner does not tell."""


def database_rows(poll: ClusterPoll) -> list[DatabaseRow]:
    rows = []
    for number in poll.topology.whole_databases:
        slot = home_slot(number)
        owner = poll.owner_of(slot)
        report = owner.report if owner else None
        keys = report.node.other_databases.get(number, 0) if report and report.has_info else None
        rows.append(DatabaseRow(number, slot, str(owner) if owner else None, keys))
    return rows
