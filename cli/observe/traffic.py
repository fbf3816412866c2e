"""Hot slots from CLUSTER SLOT-STATS, and hot keys from HOTKEYS GET."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

import trio

from shoal.cli.network.replies import Reply
from shoal.cli.observe.fields import Ask, as_list, as_map, as_number
from shoal.cluster.slot_sets import ranges_to_bits
from shoal.cluster.slots import SLOT_COUNT

BUSIEST = 64
BLOCK_SLOTS = 512
ROUNDS_PER_SWEEP = 4
WINDOWS_KEPT = 4
MIN_SAMPLES = 5
SAMPLED_UNIT = "ops/s"


@dataclass(frozen=True, slots=True)
class HotKey:
    name: bytes
    rate: float
    unit: str
    database: int = 0


def parse_hot_keys(reply: Reply) -> list[HotKey] | None:
    """Read Valkey's or Redis's reply, hottest first. None means that the node does not track keys now."""
    if not isinstance(reply, list):
        return None
    entries = [as_map(entry) for entry in reply]
    if entries and b"tracking-active" in entries[0]:
        return _parse_session(entries[0])
    return [
        HotKey(name, as_number(entry.get(b"qps")), SAMPLED_UNIT, int(as_number(entry.get(b"db"))))
        for entry in entries
        if isinstance(name := entry.get(b"key"), bytes)
    ]


def _parse_session(session: dict[bytes, Reply]) -> list[HotKey] | None:
    if not session[b"tracking-active"]:
        return None
    seconds = max(as_number(session.get(b"collection-duration-ms")), 1) / 1000
    if b"by-cpu-time-us" in session:
        metric = b"by-cpu-time-us"
        unit = "µs/s"
    else:
        metric = b"by-net-bytes"
        unit = "B/s"
    totals = as_map(session.get(metric))
    return [HotKey(name, as_number(total) / seconds, unit) for name, total in totals.items()]


@dataclass(frozen=True, slots=True)
class _Window:
    keys: list[HotKey]
    sampled_seconds: float
    """The window's length times the sampled share of commands. A rate times this gives the samples."""


class KeyMeter:
    """Averages one node's sampled rates, and drops the keys that were sampled by chance.

    At 1%, a key that is read once can be reported with 100 accesses per second, and under heavy load with
    many more. So a key needs several samples, from more than one of the node's time windows.
    """

    def __init__(self) -> None:
        self._windows: deque[_Window] = deque(maxlen=WINDOWS_KEPT)

    def measure(self, reply: Reply, fields: Mapping[str, str]) -> list[HotKey] | None:
        """Return the hot keys, hottest first, from a reply to HOTKEYS GET and the node's INFO and CONFIG."""
        keys = parse_hot_keys(reply)
        if keys is None or any(key.unit != SAMPLED_UNIT for key in keys):
            self._windows.clear()
            return keys
        self._add_window(keys, fields)
        sums: Counter[tuple[bytes, int]] = Counter()
        samples: Counter[tuple[bytes, int]] = Counter()
        seen: Counter[tuple[bytes, int]] = Counter()
        for window in self._windows:
            seen.update({(key.name, key.database) for key in window.keys})
            for key in window.keys:
                sums[key.name, key.database] += int(key.rate)
                samples[key.name, key.database] += round(key.rate * window.sampled_seconds)
        return [
            HotKey(name, total / len(self._windows), SAMPLED_UNIT, database)
            for (name, database), total in sums.most_common(BUSIEST)
            if seen[name, database] > 1 and samples[name, database] >= MIN_SAMPLES
        ]

    def _add_window(self, keys: list[HotKey], fields: Mapping[str, str]) -> None:
        """Add a time window of hot keys to the average.

        Skip a sampled window that was read twice. Exact windows are equal whenever the load is steady.
        """
        seconds = as_number(fields.get("hotkeys-window-seconds")) or 1
        percent = as_number(fields.get("hotkeys-sampling-percentage")) or 1
        if fields.get("hotkeys_last_window_exact") == "1":
            self._windows.append(_Window(keys, seconds))
        elif not (keys and self._windows and keys == self._windows[-1].keys):
            self._windows.append(_Window(keys, seconds * percent / 100))


class SlotMeter:
    """Turns one node's cumulative counters into rates.

    Reading all slots every second would load both ends. Reading only the greatest totals would miss a slot
    that has just become hot. So each round reads the greatest totals and a part of the other slots.
    """

    def __init__(self, ask: Ask) -> None:
        self._ask = ask
        self._round = 0
        self._totals: dict[int, tuple[float, float]] = {}
        """Each slot's counter, and when it was read."""
        self._complete_at: float | None = None
        """When the slots that are not in `_totals` were last known to be at zero."""
        self._rates: dict[int, float] = {}

    async def measure(self, owned: int, suspects: Iterable[int]) -> dict[int, float] | None:
        """Return microseconds of CPU time per second by slot, or None if the node does not count them."""
        now = trio.current_time()
        totals = await self._read("ORDERBY", "cpu-usec", "LIMIT", BUSIEST)
        if not totals:
            return None
        is_complete = len(totals) < BUSIEST or not min(totals.values())
        if is_complete:
            self._rates = {}
        else:
            for first, last in [*self._next_blocks(owned), *((slot, slot) for slot in suspects)]:
                totals |= await self._read("SLOTSRANGE", first, last)
        for slot, total in totals.items():
            before, then = self._totals.get(slot, (0, self._complete_at))
            if then is not None and now > then:
                self._rates[slot] = (total - before) / (now - then)
        if is_complete:
            self._totals = {}
            self._complete_at = now
        self._totals |= {slot: (total, now) for slot, total in totals.items()}
        is_owned = f"{owned:0{SLOT_COUNT}b}"[::-1]
        return {slot: rate for slot, rate in self._rates.items() if rate > 0 and is_owned[slot] == "1"}

    def _next_blocks(self, owned: int) -> list[tuple[int, int]]:
        """Return the slot ranges to read in this round.

        A rate needs two polls, so all blocks are due if there has been none.
        """
        blocks = [(first, first + BLOCK_SLOTS - 1) for first in range(0, SLOT_COUNT, BLOCK_SLOTS)]
        due = blocks[self._round % ROUNDS_PER_SWEEP :: ROUNDS_PER_SWEEP]
        if not self._totals:
            due = blocks
        self._round += 1
        return [block for block in due if owned & ranges_to_bits([block])]

    async def _read(self, *selection: str | int) -> dict[int, float]:
        totals = {}
        for entry in as_list(await self._ask(("CLUSTER", "SLOT-STATS", *selection))):
            match entry:
                case [int(slot), fields] if 0 <= slot < SLOT_COUNT:
                    totals[slot] = as_number(as_map(fields).get(b"cpu-usec"))
        return totals
