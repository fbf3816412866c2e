"""Count which keys the target of `shoal import` or `shoal restore` really holds.

A node that evicts accepts every key, and drops it or another one later. So the keys are looked up again
at the end. Their names wait in a temporary file, which keeps the tool's memory small.
"""

from __future__ import annotations

import marshal
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from math import inf
from tempfile import TemporaryFile
from typing import IO, NamedTuple

import trio

from shoal.cli.console.output import Json, Printer, text_of
from shoal.cli.console.wording import count
from shoal.cli.errors import ReplyError
from shoal.cli.migration.capacity import read_memory
from shoal.cli.network.client import Client
from shoal.cli.tasks import POLL_SECONDS, for_each
from shoal.cli.topology.discovery import Cluster
from shoal.cli.topology.info_fields import parse_info

_CLOCK_SLACK_MS = 1000
"""A key that is gone this long before its expiry has expired: the clocks of two machines differ."""
_COUNTS = 3
_IDLE_POLLS = 60
"""Stop waiting after this many polls without progress. The node cannot evict, or clients keep filling it."""


class Sent(NamedTuple):
    key: bytes
    expiry_ms: int
    """The Unix time, or 0."""
    fingerprint: bytes = b""


class Batch(NamedTuple):
    database: int
    owner: str
    keys: Sequence[Sent]


@dataclass(slots=True)
class Tally:
    """What became of the keys that were sent. Those that have expired are not counted."""

    held: int = 0
    missing: int = 0
    """They are gone from a primary that has evicted keys."""
    deleted: int = 0
    """They are gone from a primary that has not."""
    evicted: int = 0
    """All evictions meanwhile, including those of other keys."""

    def report(self, printer: Printer) -> None:
        if self.missing:
            printer.error(
                f"The target lacks {count(self.missing, 'key')} of the {self.held + self.missing} that it "
                "got, because it evicts. Raise its maxmemory, and run this again."
            )
        elif self.evicted:
            printer.warning(f"The target evicted {count(self.evicted, 'other key')} meanwhile.")
        if self.deleted:
            printer.warning(f"{count(self.deleted, 'key')} arrived, but went again without an eviction.")

    def fields(self) -> dict[str, Json]:
        return {"missing_keys": self.missing, "evicted_keys": self.evicted}


class Arrivals:
    """The keys that were sent. Call `begin` before the first."""

    def __init__(self, cluster: Cluster, file: IO[bytes]) -> None:
        self._cluster, self._file = cluster, file
        self._batches = 0
        self._evicted_before: dict[str, int | None] = {}
        self._receivers: set[str] = set()

    async def begin(self) -> None:
        for node in self._cluster.view.primaries:
            self._evicted_before[node.id] = await _evicted_keys(self._cluster.connection(node.id))

    def add(self, batch: Batch) -> None:
        marshal.dump((batch.database, batch.owner, list(map(tuple, batch.keys))), self._file)
        self._batches += 1
        self._receivers.add(batch.owner)

    def batches(self) -> Iterator[Batch]:
        """Read them back. None may be added afterward."""
        self._file.seek(0)
        for _ in range(self._batches):
            database, owner, keys = marshal.load(self._file)
            yield Batch(database, owner, [Sent(*key) for key in keys])

    async def look_up(self, batch: Batch) -> list[bool | None]:
        """Whether each key exists. None means that the node does not say, as after a redirect."""
        await self._cluster.select(batch.database)
        commands = [("EXISTS", sent.key) for sent in batch.keys]
        replies = await self._cluster.key_connection(batch.owner).call_many(commands)
        return [bool(reply) if isinstance(reply, int) else None for reply in replies]

    async def evictions(self, owner: str) -> int | None:
        """How many keys a primary has evicted since `begin`, or None if it refuses INFO."""
        before, now = self._evicted_before[owner], await _evicted_keys(self._cluster.connection(owner))
        if before is None or now is None:
            return None
        return now - before if now >= before else now  # its statistics were reset

    async def count(self) -> Tally:
        """Count when the primaries have made room, and again if they have evicted keys meanwhile."""
        await for_each([self._cluster.connection(owner) for owner in self._receivers], _wait_for_room)
        evictions = await self._all_evictions()
        for _ in range(_COUNTS):
            found = await self._look_up_all()
            earlier, evictions = evictions, await self._all_evictions()
            if evictions == earlier:
                break
        tally = Tally(evicted=sum(filter(None, evictions.values())))
        for (owner, exists), keys in found.items():
            if exists or (exists is None and not evictions[owner]):
                tally.held += keys
            elif evictions[owner] == 0:
                tally.deleted += keys
            else:
                tally.missing += keys
        return tally

    async def _all_evictions(self) -> dict[str, int | None]:
        owners = sorted(self._receivers)
        return dict(zip(owners, await for_each(owners, self.evictions), strict=True))

    async def _look_up_all(self) -> Counter[tuple[str, bool | None]]:
        found = Counter[tuple[str, bool | None]]()
        for batch in self.batches():
            answers = await self.look_up(batch)
            expired_ms = time.time() * 1000 + _CLOCK_SLACK_MS
            for sent, exists in zip(batch.keys, answers, strict=True):
                if exists or not 0 < sent.expiry_ms <= expired_ms:
                    found[batch.owner, exists] += 1
        return found


@contextmanager
def open_arrivals(cluster: Cluster) -> Iterator[Arrivals]:
    with TemporaryFile(prefix="shoal-") as file:
        yield Arrivals(cluster, file)


def print_result(printer: Printer, text: str) -> None:
    """The last line has [OK] only if nothing was left out."""
    (printer.line if printer.errors else printer.ok)(text)


async def _wait_for_room(node: Client) -> None:
    """The last write may leave a node above its limit. It then evicts in the background, a little later."""
    least, idle_polls = inf, 0
    with suppress(ReplyError):  # it refuses INFO
        while idle_polls < _IDLE_POLLS:
            memory = await read_memory(node)
            if not memory.evicts or memory.used <= memory.limit:
                return
            idle_polls = 0 if memory.used < least else idle_polls + 1
            least = min(least, memory.used)
            await trio.sleep(POLL_SECONDS)


async def _evicted_keys(node: Client) -> int | None:
    (reply,) = await node.call_many([("INFO", "stats")])
    text = parse_info(text_of(reply)).get("evicted_keys", "") if isinstance(reply, bytes) else ""
    return int(text) if text.isdecimal() else None
