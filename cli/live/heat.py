"""The heat map, the hot slots and the hot keys."""

from __future__ import annotations

from heapq import nlargest

from shoal.cli.console.output import escape
from shoal.cli.live.overview import SLOTS_PER_CELL, Hot
from shoal.cli.live.workload import missing_data
from shoal.cli.observe.cluster_poll import ClusterPoll, Member
from shoal.cli.observe.fields import as_text
from shoal.cli.observe.node_report import NodeReport
from shoal.cluster.slots import SLOT_COUNT, home_slot, key_slot

HOT_SHOWN = 6
_UNKNOWN = "Unknown, because no primary answers."


def _primaries(poll: ClusterPoll) -> dict[Member, NodeReport]:
    return {each: each.report for each in poll.primaries if each.report and not each.is_late}


def slot_rates(poll: ClusterPoll) -> dict[int, float]:
    return {
        slot: rate for each in _primaries(poll).values() for slot, rate in (each.slot_rates or {}).items()
    }


def cells(rates: dict[int, float]) -> list[int]:
    """Add up the rates of neighboring slots, for each cell of the heat map."""
    sums = [0.0] * (SLOT_COUNT // SLOTS_PER_CELL)
    for slot, rate in rates.items():
        sums[slot // SLOTS_PER_CELL] += rate
    return list(map(round, sums))


def hot_slots(poll: ClusterPoll, rates: dict[int, float]) -> list[Hot]:
    total = sum(rates.values())
    return [
        Hot(str(slot), slot, str(poll.owner_of(slot) or ""), rates[slot], f"{rates[slot] / total:.1%}")
        for slot in nlargest(HOT_SHOWN, rates, key=rates.__getitem__)
    ]


def hot_keys(poll: ClusterPoll) -> list[Hot]:
    """List the busiest keys. One in a database above 0 counts under the slot that places that database."""
    keys = [
        Hot(
            escape(as_text(key.name)),
            home_slot(key.database) if key.database in poll.topology.whole_databases else key_slot(key.name),
            str(member),
            key.rate,
            f"{key.rate:,.0f} {key.unit}",
        )
        for member, report in _primaries(poll).items()
        for key in (report.hot_keys or ())[:HOT_SHOWN]
    ]
    return nlargest(HOT_SHOWN, keys, key=lambda key: key.value)


def slots_note(poll: ClusterPoll) -> str:
    """Say which primaries are missing from the heat map, and why."""
    if not _primaries(poll):
        return _UNKNOWN
    lacking = [
        member for member, report in _primaries(poll).items() if member.slots and report.slot_rates is None
    ]
    remedy = "This needs cluster-slot-stats-enabled, on Shoal, Valkey 8 or Redis 8.2."
    return missing_data(lacking, "CLUSTER SLOT-STATS", remedy)


def keys_note(poll: ClusterPoll) -> str:
    """Say which primaries are missing from the hot keys, and why."""
    if not _primaries(poll):
        return _UNKNOWN
    lacking = [member for member, report in _primaries(poll).items() if report.hot_keys is None]
    return missing_data(lacking, "HOTKEYS GET", "This needs HOTKEYS. On Redis 8.6, run HOTKEYS START.")
