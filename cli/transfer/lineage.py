"""Tell whether a source still has the data of an earlier run, or may have lost some.

A source that was flushed, or has restarted empty or from an old snapshot, looks as if clients had deleted and
rewritten its keys. The target may then have the only good copies, which an import must leave alone.

The rule: each primary of the earlier run needs a successor. That is the same process, unless it was flushed,
or one that was already running then and has continued its replication history.

An evicted key looks deleted too. So pruning needs more: statistics that cover the whole time since the
earlier run, and count no eviction. A replica's do not count, because evictions reach it as deletions.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Mapping
from typing import Any, NamedTuple

from shoal.cli.network.client import Client
from shoal.cli.topology.discovery import parse_info_reply
from shoal.cli.transfer.retries import raise_outage
from shoal.cli.transfer.router import Router
from shoal.cli.transfer.sources import read_identity

_FLUSHES = ("flushall", "flushdb", "plain-flush", "swapdb", "sflush", "cluster|flushslot")
"""The commands that take keys away without naming them. INFO does not tell from which database.

Shoal's proxy sends a flush that covers several shards as PLAIN-FLUSH.
"""


class _Process(NamedTuple):
    run_id: str
    replication_id: str
    former_replication_id: str
    is_replica: bool
    uptime_seconds: int
    calls: Mapping[str, int] = {}
    """How often each command has run."""
    evicted_keys: int | None = None
    last_reset: str = ""
    """The statistics of the last CONFIG RESETSTAT. Its duration tells it from an earlier one."""

    @classmethod
    async def read(cls, node: Client) -> _Process:
        info = await read_identity(node)
        for reply in await node.call_many([("INFO", "commandstats"), ("INFO", "stats")]):
            raise_outage(reply)
            info |= parse_info_reply(reply)
        uptime = info.get("uptime_in_seconds", "")
        evicted = info.get("evicted_keys", "")
        return cls(
            info.get("run_id", ""),
            info.get("master_replid", ""),
            info.get("master_replid2", ""),
            info.get("role") == "slave",
            int(uptime) if uptime.isdecimal() else 0,
            _count_calls(info),
            int(evicted) if evicted.isdecimal() else None,
            info.get("cmdstat_config|resetstat", ""),
        )

    def succeeds(self, earlier: _Process, seconds_ago: float) -> bool:
        has_history = earlier.replication_id in (self.replication_id, self.former_replication_id)
        if self.run_id == earlier.run_id:
            if any(self.calls.get(name, 0) > earlier.calls.get(name, 0) for name in _FLUSHES):
                return False
            # A primary takes a new replication ID when it gets its first replica.
            return has_history or not (self.is_replica or earlier.is_replica)
        return has_history and self.uptime_seconds - 1 > seconds_ago  # the uptime may be rounded up

    def has_evicted_nothing_since(self, earlier: _Process) -> bool:
        """Whether this process has been the primary throughout, and its statistics rule out an eviction."""
        # A promotion changes the replication ID and sets the former one. A first replica only changes the ID.
        was_promoted = self.replication_id != earlier.replication_id and self.former_replication_id.strip("0")
        if self.run_id != earlier.run_id or self.is_replica or earlier.is_replica or was_promoted:
            return False
        has_fallen = any(self.calls.get(name, 0) < calls for name, calls in earlier.calls.items())
        if has_fallen or self.last_reset != earlier.last_reset:
            return False
        has_statistics = bool(self.calls and earlier.calls) and self.evicted_keys is not None
        return has_statistics and self.evicted_keys == earlier.evicted_keys


def _count_calls(info: Mapping[str, str]) -> dict[str, int]:
    return {
        name.removeprefix("cmdstat_"): int(calls[1])
        for name, text in info.items()
        if name.startswith("cmdstat_") and (calls := re.match(r"calls=([0-9]{1,20})", text))
    }


def _decode_process(fields: list[Any]) -> _Process:
    match fields:
        case [*identity, int() as flushall_calls, int() as flushdb_calls, int()]:
            # Release 0.7 recorded no evictions. Only a source that has never had one is beyond doubt.
            calls = {"flushall": flushall_calls, "flushdb": flushdb_calls}
            fields = [*identity, calls, 0]
    return _Process(*fields)


class Lineage(NamedTuple):
    """The processes that serve a database at one moment."""

    unix_time: float
    processes: dict[str, _Process]
    """By node ID."""

    @classmethod
    async def read(cls, source: Router) -> Lineage:
        processes = await source.on_primaries(_Process.read)
        return cls(time.time(), {node: processes[node] for node in processes if node in source.incarnations})

    def encode(self) -> str:
        return json.dumps(self)

    @classmethod
    def decode(cls, text: str) -> Lineage:
        unix_time, processes = json.loads(text)
        return cls(unix_time, {node: _decode_process(fields) for node, fields in processes.items()})

    @property
    def is_known(self) -> bool:
        """Whether a restart would show."""
        return all(each.run_id for each in self.processes.values())

    def successors(self, earlier: Lineage) -> set[str]:
        """Return the nodes that have the earlier primaries' data. It is empty if any lacks a successor."""
        seconds_ago = self.unix_time - earlier.unix_time
        found = [
            {node for node, each in self.processes.items() if each.succeeds(then, seconds_ago)}
            for then in earlier.processes.values()
        ]
        return set().union(*found) if all(found) else set()

    def rules_out_evictions_since(self, earlier: Lineage) -> bool:
        now = self.processes.values()
        return all(
            any(each.has_evicted_nothing_since(then) for each in now) for then in earlier.processes.values()
        )
