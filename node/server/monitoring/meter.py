"""Charges the commands of clients to their slots and keys.

The compiled counterpart, `native/meter.pyx`, counts every command for its slot. In Python, that would cost
about as much as a GET. So this version is exact under light load, and samples beyond that.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from shoal.cluster.slots import SLOT_COUNT
from shoal.node.dataset.database import Database
from shoal.node.server.monitoring.command_logs import request_size
from shoal.node.server.monitoring.hot_keys import MAX_KEY_BYTES, MAX_WAITING_SAMPLES, KeyProfile, KeyRates
from shoal.node.server.monitoring.sampling import Sampler
from shoal.node.server.monitoring.slot_counters import SlotCounters
from shoal.node.server.state.command_entry import CommandEntry

EXACT_PER_TICK = 50

MeteredCall = tuple[Database, CommandEntry, Sequence[bytes], int | None, int, int, bool]
"""Database, command, arguments, slot if known, nanoseconds, reply bytes, and whether the call continues a
blocked or suspended command. The request of such a command has been counted already.
"""


def named_keys(entry: CommandEntry, argv: Sequence[bytes]) -> list[bytes]:
    """The keys among a command's arguments. Shard channels do not count."""
    if entry.key_position == 1 and not entry.spec.names_shard_channels:
        return [argv[1]]
    return [argv[position] for position in entry.spec.key_positions(argv)]


class Meter:
    """Feeds the slot counters, the key rates and the active profile."""

    def __init__(self, rates: KeyRates, rng: Random) -> None:
        self._rates = rates
        self._rng = rng
        self.restart(None, None)

    def restart(self, counters: SlotCounters | None, profile: KeyProfile | None) -> None:
        """Set what to measure until the next tick."""
        self._slots = counters
        self.profile = profile
        self._slot_sampler = Sampler(self._rng, budget=EXACT_PER_TICK)
        self._read_probability()

    def _read_probability(self) -> None:
        """Rebuild the sampler of key accesses with the rates' present probability. At 0 there is none."""
        probability = self._rates.probability
        self._key_sampler = Sampler(self._rng, 1 / probability) if probability else None

    def count(self, calls: list[MeteredCall], shared_bytes: int) -> None:
        """Count and remove calls. They get equal parts of the reply that they share.

        Several calls share a reply in a transaction. A sampler's `gap` is the number of calls that it still
        skips, so a negative one means that it picks some of these.
        """
        count = len(calls)
        if self._slots is not None:
            self._slot_sampler.gap -= count
            if self._slot_sampler.gap < 0:
                self._count_slots(self._slots, calls, shared_bytes)
        if self._key_sampler is not None:
            self._key_sampler.gap -= count
            if self._key_sampler.gap < 0:
                self._count_accesses(self._key_sampler, calls)
        if self.profile is not None:
            self.profile.sampler.gap -= count
            for call, weight in self.profile.sampler.pick(calls):
                database, entry, argv, _, nanoseconds, reply_bytes, is_resumed = call
                size = reply_bytes + _part(shared_bytes, calls, call) + _request_bytes(argv, is_resumed)
                self.profile.add(database, named_keys(entry, argv), weight * nanoseconds, weight * size)
        calls.clear()

    def _count_slots(self, slots: SlotCounters, calls: list[MeteredCall], shared_bytes: int) -> None:
        """Charge the sampled calls to their slots.

        Each is scaled by the number of calls that it stands for.
        """
        for call, weight in self._slot_sampler.pick(calls):
            _, entry, argv, known_slot, nanoseconds, reply_bytes, is_resumed = call
            # A higher number stands for no key, or for keys in several slots.
            if (slot := entry.slot(argv) if known_slot is None else known_slot) < SLOT_COUNT:
                bytes_in = _request_bytes(argv, is_resumed)
                bytes_out = reply_bytes + _part(shared_bytes, calls, call)
                slots.add(slot, weight * nanoseconds, weight * bytes_in, weight * bytes_out)

    def _count_accesses(self, sampler: Sampler, calls: list[MeteredCall]) -> None:
        """Pass the keys of the sampled calls to the key rates. A resumed call has been counted already."""
        samples = self._rates.samples
        for (db, entry, argv, _, _, _, is_resumed), _ in sampler.pick(calls):
            for key in () if is_resumed else named_keys(entry, argv):
                samples.append((db.index, key[:MAX_KEY_BYTES]))
        if len(samples) >= MAX_WAITING_SAMPLES:
            self._rates.count_samples()
            self._read_probability()


def _request_bytes(argv: Sequence[bytes], is_resumed: bool) -> int:
    return 0 if is_resumed else request_size(argv)


def _part(shared_bytes: int, calls: list[MeteredCall], call: MeteredCall) -> int:
    """A call's part of a shared reply. The first call gets the remainder."""
    each, remainder = divmod(shared_bytes, len(calls))
    return each + remainder if call is calls[0] else each
