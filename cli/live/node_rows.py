"""The table of nodes, and each node's details."""

from __future__ import annotations

from itertools import count

from shoal.cli.diagnosis.reachability import has_wrong_address
from shoal.cli.live.overview import NodeRow
from shoal.cli.observe.activity import percentile
from shoal.cli.observe.reading import NodePoll
from shoal.cli.observe.survey import ClusterPoll, Member
from shoal.cli.observe.wording import duration, listing, size, slot_list
from shoal.cluster.slot_sets import ranges_of
from shoal.cluster.slots import home_slot

_LATENCY_ROUNDS = 5


class NodeRows:
    def __init__(self) -> None:
        self._colors: dict[str, int] = {}

    def update(self, survey: ClusterPoll) -> list[NodeRow]:
        """Build the table's rows.

        Nodes that are down come first, then those with a warning. The others are grouped by shard.
        """
        self._assign_colors(survey)
        rows = [_row(survey, member, self._colors.get(member.id)) for member in survey.members.values()]
        rows.sort(
            key=lambda row: (not row.is_down, row.tone != "warning", row.colour is None, row.colour, row.role)
        )
        return rows

    def _assign_colors(self, survey: ClusterPoll) -> None:
        """Give each shard its own color.

        A shard keeps its color through a failover, because the replica had it already.
        """
        by_shard: dict[str, int] = {}
        for owner in sorted(
            survey.primaries, key=lambda each: (each.id not in self._colors, ranges_of(each.slots))
        ):
            taken = set(by_shard.values())
            color = self._colors.get(owner.id, 0)
            by_shard[owner.id] = next(free for free in count(color) if free not in taken)
        self._colors = {
            key: by_shard[each.shard] for key, each in survey.members.items() if each.shard in by_shard
        }


def _state(survey: ClusterPoll, member: Member) -> tuple[str, str]:
    """Return a node's state as a label and a severity."""
    peers = survey.peers_of(member).values()
    reading = member.reading
    flags = {flag for peer in peers for flag in peer.lines[member.id].flags}
    if "fail" in flags:
        return "failed", "bad"
    if reading is None and survey.is_cluster and has_wrong_address(survey, member):
        return "unreachable", "warning"
    if reading is None:
        return "no answer", "bad"
    if not reading.is_ok:
        return "not serving", "bad"
    if "fail?" in flags:
        return "suspected", "warning"
    if member.is_late:
        return "slow to answer", "warning"
    if reading.is_link_down:
        return "syncing" if reading.number("master_sync_in_progress") else "link down", "warning"
    return ("loading", "warning") if reading.number("loading") else ("ok", "good")


def _row(survey: ClusterPoll, member: Member, color: int | None) -> NodeRow:
    role = survey.role_of(member)
    slots = member.slots
    state, tone = _state(survey, member)
    row = NodeRow(member.id, str(member), role, color, state, tone, ranges_of(slots), slots.bit_count())
    row.is_down = state in ("failed", "no answer")
    details = {
        "Id": member.id if survey.is_cluster else "",
        "Slots": slot_list(slots),
        "Databases": ", ".join(str(n) for n in survey.topology.whole_databases if slots >> home_slot(n) & 1),
        "Primary": survey.with_names(member.line.primary_id or ""),
        "Replicas": listing(survey.replicas_of(member)),
        "Config epoch": str(member.line.config_epoch) if survey.is_cluster else "",
        "Bus port": str(member.line.bus_port) if survey.is_cluster else "",
        "Error": str(member.failure or ""),
    }
    if (reading := member.reading) and reading.has_info:
        row.keys = reading.node.keys
        row.memory = reading.number("used_memory")
        row.clients = reading.clients
        row.disk = _disk(reading)
        if not member.is_late:
            _add_rates(row, reading)
            row.lag_bytes = _lag(survey, member, reading)
        details |= _server_details(reading) | _disk_details(reading)
    if reading:
        details["Not allowed"] = ", ".join(reading.forbidden)
    row.details = {name: value for name, value in details.items() if value}
    return row


def _add_rates(row: NodeRow, reading: NodePoll) -> None:
    if reading.activities and reading.cpu_share is not None:
        row.ops = round(reading.activities[-1].command_rate, 1)
        row.errors = round(reading.activities[-1].error_rate, 1)
        row.cpu_percent = round(100 * reading.cpu_share, 1)
        row.latency_us = percentile(reading.activities[-_LATENCY_ROUNDS:], 0.99)


def _lag(survey: ClusterPoll, replica: Member, reading: NodePoll) -> float | None:
    """Return a replica's lag in bytes, or None unless it has its primary's replication ID."""
    primary = survey.members.get(replica.line.primary_id or "")
    source = primary.reading if primary is not None and not primary.is_late else None
    if source is None or source.fields.get("master_replid") != reading.fields.get("master_replid"):
        return None
    return max(source.number("master_repl_offset") - reading.number("slave_repl_offset"), 0)


def server_name(reading: NodePoll) -> str:
    versions = {name: reading.fields.get(f"{name.lower()}_version") for name in ("Shoal", "Valkey", "Redis")}
    return next((f"{name} {version}" for name, version in versions.items() if version), "")


def _server_details(reading: NodePoll) -> dict[str, str]:
    hits, misses, limit = map(reading.number, ("keyspace_hits", "keyspace_misses", "maxmemory"))
    evicted, expired, blocked = map(reading.number, ("evicted_keys", "expired_keys", "blocked_clients"))
    received, sent = (size(1024 * reading.number(f"instantaneous_{way}_kbps")) for way in ("input", "output"))
    spikes = (f"{each.event} {each.milliseconds:,} ms, {_ago(reading, each.time)}" for each in reading.spikes)
    return {
        "Server": server_name(reading),
        "Uptime": "" if reading.uptime is None else duration(reading.uptime),
        "Keys": f"{reading.node.keys:,}",
        "Memory": size(reading.number("used_memory")) + (f" of {size(limit)}" if limit else ", no limit"),
        "Eviction policy": reading.fields.get("maxmemory_policy", "") if limit else "",
        "Removed keys": f"{evicted:,.0f} evicted, {expired:,.0f} expired",
        "Clients": f"{reading.clients:,.0f} connected, {blocked:,.0f} blocked",
        "Network": f"{received}/s in, {sent}/s out",
        "Hit rate": f"{hits / (hits + misses):.1%}" if hits + misses else "",
        "Latency spikes": "; ".join(spikes),
    }


def _ago(reading: NodePoll, moment: float) -> str:
    return f"{duration(max((reading.clock or reading.time) - moment, 0))} ago"


def _last_save(reading: NodePoll) -> str:
    """Say how long ago the node saved. Empty if it never did, although INFO then gives its start time."""
    saved = reading.number("rdb_last_save_time")
    is_after_start = (reading.clock or reading.time) - saved < (reading.uptime or 0) - 2
    has_succeeded = reading.number("rdb_saves") > reading.number(
        "rdb_bgsave_in_progress"
    ) and not _has_failed(reading)
    return _ago(reading, saved) if is_after_start or has_succeeded else ""


def _has_failed(reading: NodePoll, status: str = "rdb_last_bgsave_status") -> bool:
    return reading.fields.get(status) == "err"


def _disk(reading: NodePoll) -> str:
    """The last save, in a word or two."""
    if reading.number("aof_enabled"):
        return "AOF failed" if _has_failed(reading, "aof_last_write_status") else "AOF"
    return "failed" if _has_failed(reading) else _last_save(reading) or "none"


def _disk_details(reading: NodePoll) -> dict[str, str]:
    save = [
        _last_save(reading) or "none since the start",
        f"{reading.number('rdb_changes_since_last_save'):,.0f} changes since then",
        "the last attempt failed" if _has_failed(reading) else "",
        "a snapshot is being written" if reading.number("rdb_bgsave_in_progress") else "",
    ]
    aof = [
        size(reading.number("aof_current_size")),
        "the last write failed" if _has_failed(reading, "aof_last_write_status") else "",
        "the last rewrite failed" if _has_failed(reading, "aof_last_bgrewrite_status") else "",
        "a rewrite is running" if reading.number("aof_rewrite_in_progress") else "",
        f"{delays:,.0f} writes did not wait for fsync"
        if (delays := reading.number("aof_delayed_fsync"))
        else "",
    ]
    return {
        "Last save": "; ".join(filter(None, save)),
        "AOF": "; ".join(filter(None, ["on", *aof])) if reading.number("aof_enabled") else "off",
    }
