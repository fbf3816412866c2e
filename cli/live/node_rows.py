"""The table of nodes, and each node's details."""

from __future__ import annotations

from itertools import count

from shoal.cli.console.wording import size
from shoal.cli.diagnosis.reachability import has_wrong_address
from shoal.cli.live.overview import NodeRow
from shoal.cli.observe.activity import percentile
from shoal.cli.observe.cluster_poll import ClusterPoll, Member
from shoal.cli.observe.node_report import NodeReport
from shoal.cli.observe.wording import duration, listing, slot_list
from shoal.cluster.slot_sets import ranges_of
from shoal.cluster.slots import home_slot

_LATENCY_ROUNDS = 5


class NodeRows:
    def __init__(self) -> None:
        self._colors: dict[str, int] = {}

    def update(self, poll: ClusterPoll) -> list[NodeRow]:
        """Build the table's rows.

        Nodes that are down come first, then those with a warning. The others are grouped by shard.
        """
        self._assign_colors(poll)
        rows = [_row(poll, member, self._colors.get(member.id)) for member in poll.members.values()]
        rows.sort(
            key=lambda row: (not row.is_down, row.tone != "warning", row.colour is None, row.colour, row.role)
        )
        return rows

    def _assign_colors(self, poll: ClusterPoll) -> None:
        """Give each shard its own color.

        A shard keeps its color through a failover, because the replica had it already.
        """
        by_shard: dict[str, int] = {}
        for owner in sorted(
            poll.primaries, key=lambda each: (each.id not in self._colors, ranges_of(each.slots))
        ):
            taken = set(by_shard.values())
            color = self._colors.get(owner.id, 0)
            by_shard[owner.id] = next(free for free in count(color) if free not in taken)
        self._colors = {
            key: by_shard[each.shard] for key, each in poll.members.items() if each.shard in by_shard
        }


def _state(poll: ClusterPoll, member: Member) -> tuple[str, str]:
    """Return a node's state as a label and a severity."""
    peers = poll.peers_of(member).values()
    report = member.report
    flags = {flag for peer in peers for flag in peer.entries[member.id].flags}
    if "fail" in flags:
        return "failed", "bad"
    if report is None and poll.is_cluster and has_wrong_address(poll, member):
        return "unreachable", "warning"
    if report is None:
        return "no answer", "bad"
    if not report.is_ok:
        return "not serving", "bad"
    if "fail?" in flags:
        return "suspected", "warning"
    if member.is_late:
        return "slow to answer", "warning"
    if report.is_link_down:
        return "syncing" if report.number("master_sync_in_progress") else "link down", "warning"
    return ("loading", "warning") if report.number("loading") else ("ok", "good")


def _row(poll: ClusterPoll, member: Member, color: int | None) -> NodeRow:
    role = poll.role_of(member)
    slots = member.slots
    state, tone = _state(poll, member)
    row = NodeRow(member.id, str(member), role, color, state, tone, ranges_of(slots), slots.bit_count())
    row.is_down = state in ("failed", "no answer")
    row.name = member.entry.name if member.entry.internal_name else ""
    # Each database above 0 lives on the owner of one slot.
    databases = [number for number in poll.topology.whole_databases if slots >> home_slot(number) & 1]
    details = {
        "Id": member.id if poll.is_cluster else "",
        "Slots": slot_list(slots),
        "Databases": ", ".join(map(str, databases)),
        "Primary": poll.with_addresses(member.entry.primary_id or ""),
        "Replicas": listing(poll.replicas_of(member)),
        "Config epoch": str(member.entry.config_epoch) if poll.is_cluster else "",
        "Bus port": str(member.entry.bus_port) if poll.is_cluster else "",
        "Error": str(member.failure or ""),
    }
    if (report := member.report) and report.has_info:
        row.keys = report.visible_keys
        row.memory = report.number("used_memory")
        row.clients = report.clients
        row.disk = _disk(report)
        if not member.is_late:
            _add_rates(row, report)
            row.lag_bytes = _lag(poll, member, report)
        details |= _server_details(report) | _disk_details(report)
    if report:
        details["Not allowed"] = ", ".join(report.forbidden)
    row.details = {name: value for name, value in details.items() if value}
    return row


def _add_rates(row: NodeRow, report: NodeReport) -> None:
    if report.activities and report.cpu_share is not None:
        row.ops = round(report.activities[-1].command_rate, 1)
        row.errors = round(report.activities[-1].error_rate, 1)
        row.cpu_percent = round(100 * report.cpu_share, 1)
        row.latency_us = percentile(report.activities[-_LATENCY_ROUNDS:], 0.99)


def _lag(poll: ClusterPoll, replica: Member, report: NodeReport) -> float | None:
    """Return a replica's lag in bytes, or None unless it has its primary's replication ID."""
    primary = poll.members.get(replica.entry.primary_id or "")
    source = primary.report if primary is not None and not primary.is_late else None
    if source is None or source.fields.get("master_replid") != report.fields.get("master_replid"):
        return None
    return max(source.number("master_repl_offset") - report.number("slave_repl_offset"), 0)


def server_name(report: NodeReport) -> str:
    versions = {name: report.fields.get(f"{name.lower()}_version") for name in ("Shoal", "Valkey", "Redis")}
    return next((f"{name} {version}" for name, version in versions.items() if version), "")


def _server_details(report: NodeReport) -> dict[str, str]:
    hits = report.number("keyspace_hits")
    misses = report.number("keyspace_misses")
    limit = report.number("maxmemory")
    evicted = report.number("evicted_keys")
    expired = report.number("expired_keys")
    blocked = report.number("blocked_clients")
    received = size(1024 * report.number("instantaneous_input_kbps"))
    sent = size(1024 * report.number("instantaneous_output_kbps"))
    spikes = (f"{each.event} {each.milliseconds:,} ms, {_ago(report, each.time)}" for each in report.spikes)
    return {
        "Server": server_name(report),
        "Uptime": "" if report.uptime is None else duration(report.uptime),
        "Keys": f"{report.visible_keys:,}",
        "Memory": size(report.number("used_memory")) + (f" of {size(limit)}" if limit else ", no limit"),
        "Eviction policy": report.fields.get("maxmemory_policy", "") if limit else "",
        "Removed keys": f"{evicted:,.0f} evicted, {expired:,.0f} expired",
        "Clients": f"{report.clients:,.0f} connected, {blocked:,.0f} blocked",
        "Network": f"{received}/s in, {sent}/s out",
        "Hit rate": f"{hits / (hits + misses):.1%}" if hits + misses else "",
        "Latency spikes": "; ".join(spikes),
    }


def _ago(report: NodeReport, moment: float) -> str:
    return f"{duration(max((report.clock or report.time) - moment, 0))} ago"


def _last_save(report: NodeReport) -> str:
    """Say how long ago the node saved. Empty if it never did, although INFO then gives its start time."""
    saved = report.number("rdb_last_save_time")
    is_after_start = (report.clock or report.time) - saved < (report.uptime or 0) - 2
    has_ended = report.number("rdb_saves") > report.number("rdb_bgsave_in_progress")
    has_succeeded = has_ended and not _has_failed(report)
    return _ago(report, saved) if is_after_start or has_succeeded else ""


def _has_failed(report: NodeReport, status: str = "rdb_last_bgsave_status") -> bool:
    return report.fields.get(status) == "err"


def _disk(report: NodeReport) -> str:
    """The last save, in a word or two."""
    if report.number("aof_enabled"):
        return "AOF failed" if _has_failed(report, "aof_last_write_status") else "AOF"
    return "failed" if _has_failed(report) else _last_save(report) or "none"


def _disk_details(report: NodeReport) -> dict[str, str]:
    save = [
        _last_save(report) or "none since the start",
        f"{report.number('rdb_changes_since_last_save'):,.0f} changes since then",
        "the last attempt failed" if _has_failed(report) else "",
        "a snapshot is being written" if report.number("rdb_bgsave_in_progress") else "",
    ]
    aof = [
        size(report.number("aof_current_size")),
        "the last write failed" if _has_failed(report, "aof_last_write_status") else "",
        "the last rewrite failed" if _has_failed(report, "aof_last_bgrewrite_status") else "",
        "a rewrite is running" if report.number("aof_rewrite_in_progress") else "",
        f"{delays:,.0f} writes did not wait for fsync"
        if (delays := report.number("aof_delayed_fsync"))
        else "",
    ]
    return {
        "Last save": "; ".join(filter(None, save)),
        "AOF": "; ".join(filter(None, ["on", *aof])) if report.number("aof_enabled") else "off",
    }
