"""Reads the metrics from a server. Each collector is short, so that clients can run between any two."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import accumulate

from shoal import __version__
from shoal.node.server.commands.cluster_mode.cluster import cluster_info_text
from shoal.node.server.commands.monitoring.info_sections import average_ttl_ms, info_text
from shoal.node.server.metrics import names
from shoal.node.server.metrics.exposition import Metric
from shoal.node.server.metrics.readiness import why_not_ready
from shoal.node.server.monitoring.latency import percentiles_us
from shoal.node.server.server import Server
from shoal.node.server.state.command_entry import CommandEntry

_PLAIN_SECTIONS = ("server", "clients", "memory", "persistence", "stats", "replication", "cpu", "cluster")
_STATES = {"ok": 1, "up": 1, "err": 0, "fail": 0, "down": 0}
_BUCKET_EXPONENTS = range(2, 21, 2)
"""From 4 microseconds to a second. Empty buckets are listed too, or sums over nodes would be wrong."""
_ALWAYS_LISTED_DATABASES = 16
"""Further databases appear only while they have keys, because `databases` may be very large."""


def _gauge(name: str, description: str) -> Metric:
    return Metric(f"redis_{name}", "gauge", description)


def _counter(name: str, description: str) -> Metric:
    return Metric(f"redis_{name}", "counter", description)


def _number(text: str) -> float:
    return _STATES[text] if text in _STATES else float(text)


def _node(server: Server) -> Iterator[Metric]:
    config = server.config
    keyspace = server.keyspace
    started_ms = keyspace.now_ms - (keyspace.steady_ms - server.started_ms)
    yield _gauge("up", "Always 1. Use the metric named up to detect a node that is down.").add(1)
    yield _gauge("start_time_seconds", "The Unix time at which the node started.").add(started_ms // 1000)
    yield _gauge("config_io_threads", "The directive io-threads.").add(config.io_threads)
    yield _gauge("config_maxclients", "The directive maxclients.").add(config.maxclients)
    yield _gauge("config_maxmemory", "The directive maxmemory.").add(config.maxmemory)
    yield Metric("shoal_build_info", "gauge", "The version of Shoal.").add(1, version=__version__)
    yield Metric("shoal_ready", "gauge", "Whether /ready succeeds.").add(why_not_ready(server) is None)


def _info(server: Server) -> Iterator[Metric]:
    """Yield the metrics that come from the fields of INFO, under redis_exporter's names."""
    info = dict([line.partition(":")[::2] for line in info_text(server, _PLAIN_SECTIONS).split("\r\n")])
    for new_metric, fields in ((_gauge, names.GAUGES), (_counter, names.COUNTERS)):
        for field, name in fields.items():
            if field in info:
                yield new_metric(name, f"The INFO field {field}.").add(_number(info[field]))
    info.setdefault("redis_mode", info.get("server_mode", ""))  # its name while the node emulates Valkey
    labels = {field: info[field] for field in names.INSTANCE_LABELS}
    yield _gauge("instance_info", "The node's identity and role.").add(1, **labels)
    writer_start = _gauge("latest_fork_seconds", "The time it took to start the last snapshot writer.")
    yield writer_start.add(_number(info["latest_fork_usec"]) / 1e6)
    if "master_host" in info:
        yield from _primary_link(info)


def _primary_link(info: Mapping[str, str]) -> Iterator[Metric]:
    """Yield a replica's metrics about its primary, labeled with the primary's address."""
    address = {field: info[field] for field in ("master_host", "master_port")}
    yield _gauge("slave_info", "This replica's primary.").add(1, **address, read_only=info["slave_read_only"])
    for field, name in names.PRIMARY_LINK_GAUGES.items():
        yield _gauge(name, f"The INFO field {field}.").add(_number(info[field]), **address)


def _replicas(server: Server) -> Iterator[Metric]:
    """Yield the acknowledged offset and the lag of each attached replica."""
    offsets = _gauge("connected_slave_offset_bytes", "The offset that a replica has acknowledged.")
    lags = _gauge("connected_slave_lag_seconds", "The time since a replica last reported.")
    for replica in server.replication.stream.attached:
        labels: dict[str, str | int] = {
            "slave_ip": replica.host,
            "slave_port": replica.port,
            "slave_state": replica.reported_state,
        }
        offsets.add(replica.acked_offset, **labels)
        lags.add(replica.lag_seconds(server.keyspace.steady_ms) if replica.is_online else 0, **labels)
    yield from (offsets, lags)


def _cluster(server: Server) -> Iterator[Metric]:
    """Yield this node's slot count, and each field of CLUSTER INFO that is a number or a state."""
    if server.cluster is not None:
        slots = Metric("shoal_owned_slots", "gauge", "The number of hash slots that this node owns.")
        yield slots.add(server.cluster.view.myself.slot_count)
        for line in cluster_info_text(server, server.cluster).decode().splitlines():
            field, _, value = line.partition(":")
            if field.startswith("cluster_") and (value in _STATES or value.isdigit()):
                name = names.RENAMED_CLUSTER_FIELDS.get(field, field)
                yield _gauge(name, f"The CLUSTER INFO field {field}.").add(_number(value))


def _databases(server: Server) -> Iterator[Metric]:
    """Yield each database's keys, expiring keys and mean TTL. The copy of a migration is left out."""
    keys = _gauge("db_keys", "The number of keys.")
    expiring = _gauge("db_keys_expiring", "The number of keys with a TTL.")
    ttls = _gauge("db_avg_ttl_seconds", "The estimated mean TTL of those keys.")
    always_listed = _ALWAYS_LISTED_DATABASES
    for database in server.keyspace.databases:
        if database.is_hidden_copy:
            continue
        name = f"db{database.index}"
        if len(database) or database.index < always_listed:
            keys.add(len(database), db=name)
            expiring.add(database.store.expiry_count, db=name)
        if len(database):
            ttls.add(average_ttl_ms(database) / 1000, db=name)
    yield from (keys, expiring, ttls)


def _commands(server: Server) -> Iterator[Metric]:
    """Yield the counters of INFO commandstats and errorstats."""
    calls = _counter("commands_total", "Calls of a command.")
    seconds = _counter("commands_duration_seconds_total", "The time spent in a command.")
    rejected = _counter("commands_rejected_calls_total", "Calls that were refused before they ran.")
    failed = _counter("commands_failed_calls_total", "Calls that ran and returned an error.")
    for entry in server.table.used_entries():
        name = entry.spec.full_name
        calls.add(entry.calls, cmd=name)
        seconds.add(entry.microseconds / 1e6, cmd=name)
        rejected.add(entry.rejected_calls, cmd=name)
        failed.add(entry.failed_calls, cmd=name)
    errors = _counter("errors_total", "Error replies, by their first word.")
    for code, count in server.statistics.error_counts.items():
        errors.add(count, err=code)
    yield from (calls, seconds, rejected, failed, errors)


def _tracked_commands(server: Server) -> Iterator[tuple[str, CommandEntry]]:
    """The commands that have been called, by name, or none if `latency-tracking` is off."""
    if server.config.latency_tracking:
        yield from ((entry.spec.full_name, entry) for entry in server.table.used_entries() if entry.calls)


def _percentiles(server: Server) -> Iterator[Metric]:
    metric = Metric("redis_latency_percentiles_usec", "summary", "Percentiles of a command's duration.")
    percents = server.config.latency_tracking_info_percentiles
    for name, entry in _tracked_commands(server):
        for percent, microseconds in zip(percents, percentiles_us(entry.histogram, percents), strict=True):
            metric.add(microseconds, cmd=name, quantile=f"{percent:g}")
        metric.add(entry.microseconds, "_sum", cmd=name).add(entry.calls, "_count", cmd=name)
    yield metric


def _histograms(server: Server) -> Iterator[Metric]:
    """Yield the cumulative histogram of each command's duration, with a bucket for every power of four."""
    metric = Metric("redis_commands_latencies_usec", "histogram", "The distribution of a command's duration.")
    for name, entry in _tracked_commands(server):
        *below, total = accumulate(entry.histogram)
        for exponent in _BUCKET_EXPONENTS:
            metric.add(below[exponent], "_bucket", cmd=name, le=1 << exponent)
        metric.add(total, "_bucket", cmd=name, le="+Inf")
        metric.add(entry.microseconds, "_sum", cmd=name).add(total, "_count", cmd=name)
    yield metric


def _slow_events(server: Server) -> Iterator[Metric]:
    """Yield the metrics about the last slow command, and about the last latency spike of each event."""
    entries = server.command_logs.slow.entries
    last_id, last_us = (entries[0].id, entries[0].measure) if entries else (0, 0)
    yield _gauge("slowlog_length", "The number of entries in the slow log.").add(len(entries))
    yield _gauge("slowlog_last_id", "The ID of the last slow command.").add(last_id)
    duration = _gauge("last_slow_execution_duration_seconds", "The duration of the last slow command.")
    yield duration.add(last_us / 1e6)
    times = _gauge("latency_spike_last", "The Unix time of the last latency spike.")
    durations = _gauge("latency_spike_duration_seconds", "The duration of the last latency spike.")
    for name, event in server.latency.events.items():
        unix_time, milliseconds = event.samples[-1]
        times.add(unix_time, event_name=name)
        durations.add(milliseconds / 1000, event_name=name)
    yield from (times, durations)


COLLECTORS = (
    _node,
    _info,
    _replicas,
    _cluster,
    _databases,
    _commands,
    _percentiles,
    _histograms,
    _slow_events,
)
