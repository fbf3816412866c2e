"""Tell whether a source still has the data of an earlier run, or may have lost some.

A source that has restarted empty, or from an old snapshot, looks as if clients had deleted and rewritten its
keys. The target may then have the only good copies, so an import must neither update nor delete them.

The rule: each primary of the earlier run needs a successor. That is the same process, or one that was already
running then and has continued its replication history.
"""

from __future__ import annotations

import json
import time
from collections.abc import Mapping
from typing import NamedTuple

from shoal.cli.transfer.router import Router
from shoal.cli.transfer.sources import read_identity


class _Process(NamedTuple):
    run_id: str
    replication_id: str
    former_replication_id: str
    is_replica: bool
    uptime_seconds: int

    @classmethod
    def of(cls, info: Mapping[str, str]) -> _Process:
        uptime = info.get("uptime_in_seconds", "")
        return cls(
            info.get("run_id", ""),
            info.get("master_replid", ""),
            info.get("master_replid2", ""),
            info.get("role") == "slave",
            int(uptime) if uptime.isdecimal() else 0,
        )

    def succeeds(self, earlier: _Process, seconds_ago: float) -> bool:
        has_history = earlier.replication_id in (self.replication_id, self.former_replication_id)
        if self.run_id == earlier.run_id:
            # A primary takes a new replication ID when it gets its first replica.
            return has_history or not (self.is_replica or earlier.is_replica)
        return has_history and self.uptime_seconds - 1 > seconds_ago  # the uptime may be rounded up


class Lineage(NamedTuple):
    """The processes that serve a database at one moment."""

    unix_time: float
    processes: dict[str, _Process]
    """By node ID."""

    @classmethod
    async def read(cls, source: Router) -> Lineage:
        infos = await source.on_primaries(read_identity)
        return cls(
            time.time(), {node: _Process.of(infos[node]) for node in infos if node in source.incarnations}
        )

    def encode(self) -> str:
        return json.dumps(self)

    @classmethod
    def decode(cls, text: str) -> Lineage:
        unix_time, processes = json.loads(text)
        return cls(unix_time, {node: _Process(*fields) for node, fields in processes.items()})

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
