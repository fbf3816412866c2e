"""Count which keys the target of `shoal import` or `shoal restore` really holds.

A node that evicts accepts every key, and drops it or another one later. So the keys are looked up again
at the end. Their names wait in a temporary file, which keeps the tool's memory small.
"""

from __future__ import annotations

import marshal
import time
from collections import Counter
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from math import inf
from operator import countOf
from tempfile import TemporaryFile
from typing import IO

import trio

from shoal.cli.console.output import Json, Printer
from shoal.cli.console.wording import count
from shoal.cli.errors import ReplyError
from shoal.cli.migration.capacity import read_memory
from shoal.cli.network.client import Client
from shoal.cli.tasks import POLL_SECONDS
from shoal.cli.topology.discovery import read_info
from shoal.cli.transfer.router import Column, Router

_CLOCK_SLACK_MS = 1000
"""A key that is gone this long before its expiry has expired: the clocks of two machines differ."""
_COUNTS = 3
_IDLE_POLLS = 60
"""Stop waiting after this many polls without progress. The node cannot evict, or clients keep filling it."""


@dataclass(slots=True)
class ArrivalCounts:
    """What became of the keys that were sent. Those that have expired are not counted."""

    held: int = 0
    missing: int = 0
    """They are gone from a primary that has evicted keys."""
    deleted: int = 0
    """They are gone from a primary that has not."""
    evicted: int = 0
    """All evictions meanwhile, including those of other keys."""

    @property
    def sent(self) -> int:
        return self.held + self.missing + self.deleted

    def report(self, printer: Printer) -> None:
        if self.missing:
            printer.error(
                f"The target lacks {count(self.missing, 'key')} of the {self.held + self.missing} that it "
                f"got, because it evicts. Raise its maxmemory, and run this again."
            )
        elif self.evicted:
            printer.error(f"The target evicted {count(self.evicted, 'other key')} meanwhile.")
        if self.deleted:
            printer.error(f"{count(self.deleted, 'key')} arrived, but went again without an eviction.")

    def fields(self) -> dict[str, Json]:
        return {"missing_keys": self.missing, "evicted_keys": self.evicted}


class Arrivals:
    """Tracks the keys that were sent, to verify later that the target still has them.

    Call `begin` before the first.
    """

    def __init__(self, target: Router, file: IO[bytes]) -> None:
        self._target = target
        self._file = file
        self._sizes: list[int] = []
        """The size of each record in the file."""
        self._evicted_before: dict[str, int | None] = {}
        self._receivers: set[str] = set()
        """The primaries that own any of the keys. What the others evict does not matter."""
        self.known_held = 0
        """How many further keys the target holds, which need no lookup."""

    async def begin(self) -> None:
        """Note each node's count of evictions, so that only later ones are blamed."""
        cluster = self._target.cluster
        for node in cluster.view.nodes:  # a replica may become a primary
            self._evicted_before[node.id] = await _evicted_keys(cluster.connection(node.id))

    def add(self, expiries: dict[bytes, int]) -> None:
        """Add keys of the selected database, each with its expiry or 0. None may be added after `count`."""
        encoded = marshal.dumps((self._target.database, expiries))
        self._sizes.append(self._file.write(encoded))
        self._note_receivers(expiries)

    def _note_receivers(self, keys: Collection[bytes]) -> None:
        if not self._receivers.issuperset(self._target.incarnations):
            self._receivers.update(self._target.group_by_owner(keys))

    async def look_up(self, keys: Collection[bytes]) -> dict[bytes, bool | None]:
        """Whether each key exists in the selected database. None means that the node refuses to say."""
        (replies,) = await self._target.call_each(keys, b"EXISTS")
        self._note_receivers(keys)
        return _as_answers(replies)

    async def is_evicting(self) -> bool:
        """Whether a primary that got keys has evicted any since `begin`, or is about to."""
        must_evict = await self._target.on_primaries(_must_evict)
        return any(map(must_evict.get, self._receivers)) or any((await self._all_evictions()).values())

    async def count(self) -> ArrivalCounts:
        """Check which of the sent keys the target holds, once it has finished evicting.

        The count is repeated if more keys are evicted meanwhile.
        """
        await self._target.on_primaries(_wait_for_room)
        evictions = await self._all_evictions()
        for _ in range(_COUNTS):
            held, others = await self._look_up_all()
            earlier = evictions
            evictions = await self._all_evictions()
            if evictions == earlier:
                break
        counts = ArrivalCounts(held, evicted=sum(filter(None, evictions.values())))
        for (owner, exists), keys in others.items():
            if exists is None and not evictions.get(owner):
                counts.held += keys
            elif evictions.get(owner) == 0:
                counts.deleted += keys
            else:
                counts.missing += keys
        return counts

    async def _all_evictions(self) -> dict[str, int | None]:
        """How many keys each receiver has evicted since `begin`, or None if it refuses INFO."""
        totals = await self._target.on_primaries(_evicted_keys)
        evictions: dict[str, int | None] = {}
        for owner in self._receivers & totals.keys():
            before = self._evicted_before.get(owner) or 0
            total = totals[owner]
            # A lower total means that the statistics were reset.
            evictions[owner] = total if total is None or total < before else total - before
        return evictions

    async def _look_up_all(self) -> tuple[int, Counter[tuple[str, bool | None]]]:
        """Count the sent keys that exist, and the others by owner and reply, unless they have expired."""
        held = self.known_held
        others = Counter[tuple[str, bool | None]]()
        selected = None
        self._file.seek(0)
        for size in self._sizes:
            database, expiries = marshal.loads(self._file.read(size))
            if database != selected:
                await self._target.select(database)
                selected = database
            (replies,) = await self._target.call_each(expiries, b"EXISTS")
            self._note_receivers(expiries)
            if countOf(replies.values(), 1) == len(replies):  # the usual case, without a loop
                held += len(replies)
                continue
            found = _as_answers(replies)
            expired_ms = time.time() * 1000 + _CLOCK_SLACK_MS
            for key, exists in found.items():
                if exists:
                    held += 1
                elif not 0 < expiries[key] <= expired_ms:
                    others[self._target.owner_of(key), exists] += 1
        return held, others


@contextmanager
def open_arrivals(target: Router) -> Iterator[Arrivals]:
    with TemporaryFile(prefix="shoal-") as file:
        yield Arrivals(target, file)


def _as_answers(replies: Column) -> dict[bytes, bool | None]:
    return {key: reply > 0 if isinstance(reply, int) else None for key, reply in replies.items()}


async def _wait_for_room(node: Client) -> None:
    """Wait until a node has evicted enough to be within `maxmemory`, or stops making progress.

    The last write may leave a node above its limit. It then evicts in the background, a little later.
    """
    least = inf
    idle_polls = 0
    with suppress(ReplyError):  # it refuses INFO
        while idle_polls < _IDLE_POLLS:
            memory = await read_memory(node)
            if not memory.evicts or memory.used <= memory.limit:
                return
            idle_polls = 0 if memory.used < least else idle_polls + 1
            least = min(least, memory.used)
            await trio.sleep(POLL_SECONDS)


async def may_evict(node: Client) -> bool:
    """Whether a node is a cache, or refuses to say."""
    try:
        return (await read_memory(node)).evicts
    except ReplyError:
        return True


async def _must_evict(node: Client) -> bool:
    try:
        memory = await read_memory(node)
    except ReplyError:  # it refuses INFO
        return False
    return memory.evicts and memory.used > memory.limit


async def _evicted_keys(node: Client) -> int | None:
    text = (await read_info(node, "stats")).get("evicted_keys", "")
    return int(text) if text.isdecimal() else None
