"""`maxmemory`: how much memory is used, what is evicted when it is too much, and when writes are refused.

To ask how much memory is in use takes a walk through the allocator's pools, a thousandth of a second for
some hundred megabytes: too much to do it before each command. So what is left below the limit (the headroom)
is kept as an estimate, on the careful side, and measured anew when it is used up and now and then. There
are two ways to keep it:

- Far from the limit, commands take the short way, and the bytes that came in count against the headroom.
- Near it, writes take the long way, past `before_command`. What a write can add follows from its words,
  or else (SETRANGE, scripts) it is measured before the next command. What is kept of commands whose rest is
  still to come, and of replies that a socket has no room for, counts with the next turn.

Once the headroom is used up, keys are evicted until the measured excess and a small reserve are made up for
by what the evicted keys are thought to have held. If they held less, the next measurement tells.

Who only wants to know, INFO above all, is told what was measured a moment ago, if there is much to walk
through and little can have changed: an agent that asks every second is not to cost clients more, the more
they store.

Eviction happens between commands, as an act of nobody: replicas and the log get a DEL for each key, and those
who track it are told before they are answered. It takes a bounded time per command or turn and goes on in the
next. Only if no key may go are commands refused that need memory.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.node.commands.spec import Flag
from shoal.node.dataset.database import Database
from shoal.node.dataset.eviction.pool import EvictionPool
from shoal.node.dataset.structures.lfu import LfuSettings
from shoal.node.dataset.types.sizes import key_bytes
from shoal.node.server.command_entry import CommandEntry
from shoal.node.server.context import ServerContext
from shoal.node.server.memory_usage import MemoryUsage
from shoal.node.server.monitoring.command_timing import CommandTimer
from shoal.node.server.propagation import Propagation

UNKNOWN = -1
"""The headroom after a command that may have used any amount."""

RESERVE_SHARE, MIN_RESERVE_BYTES, MAX_RESERVE_BYTES = 1000, 8 << 10, 1 << 20
"""How much more than necessary is evicted at once: a thousandth of the limit, within bounds."""

MARGIN_SHARE, MIN_MARGIN_BYTES = 16, 1 << 20
"""With less headroom than a sixteenth of the limit, or than this, the limit is near."""

MEASURE_EVERY_MS = 100
MEASURE_SHARE = 50
"""Measuring takes no more than a fiftieth of the time, as long as nothing has to be evicted."""

RETRY_SHARE = 10
"""Nor more than a tenth of it while there is nothing to evict: clients may give memory back."""

SAMPLES_PER_VALUE = 5
ELEMENT_BYTES, COMMAND_BYTES = 64, 128
"""What each word of a write, and each write, may take beside the bytes of the words themselves."""

SLOT_GROUP_BYTES = 1024
"""What the tables of a group of slots take that had no key before. With few keys, most new ones need them."""

KEYS_PER_CLOCK_CHECK = 16
"""After so many evicted keys it is time to look at the clock."""

TENACITY_STEP_US, MAX_LINEAR_TENACITY, TENACITY_GROWTH, NO_TIME_LIMIT = 50, 10, 1.15, 100
"""maxmemory-eviction-tenacity: 50 µs a step up to 10, from there 15 % more with each; 100 is no limit."""

_FAST = int(Flag.FAST)
_GROWS_BY_ITS_ARGUMENTS = frozenset(["SET", "SETEX", "PSETEX", "MSET", "MSETNX", "LINSERT"])
"""Writes, beside the FAST ones, that add no more to the data than they carry."""


class Eviction:
    """Memory as one server counts and bounds it."""

    def __init__(
        self, context: ServerContext, memory: MemoryUsage, propagation: Propagation, timer: CommandTimer
    ) -> None:
        self._context = context
        self._memory = memory
        self._propagation = propagation
        self._timer = timer
        self._gates = context.gates
        self.limit = 0
        """`maxmemory`; 0: none."""
        self.is_evicting = False
        """There is more to evict than one go could: it goes on next turn."""
        self.lfu_settings = LfuSettings(self._context.rng)
        self._headroom = UNKNOWN
        self._input_seen = 0
        self.kept_bytes = 0
        """Of what came in and went out since the last turn began, what could be neither run nor sent."""
        self._measure_at_ms = self._retry_at_ms = 0
        self._changes_seen = -1
        self._groups_seen = 0
        self._pool = EvictionPool(self._context.keyspace, self._context.rng)

    def apply_config(self) -> None:
        """The limit or the policy was set: what follows from it, follows with the next command or turn."""
        config = self._context.config
        lfu = self.lfu_settings
        lfu.log_factor, lfu.decay_minutes = config.lfu_log_factor, config.lfu_decay_time
        keyspace, policy = self._context.keyspace, config.maxmemory_policy
        keyspace.set_lfu(lfu if policy.endswith("lfu") else None)
        keyspace.saves_access_info = policy.endswith(("lru", "lfu"))
        self.limit = config.maxmemory
        self.is_evicting = False
        self._headroom, self._changes_seen = UNKNOWN, -1
        self._set_gates(is_near=bool(self.limit), is_out=False)

    def begin_turn(self, steady_ms: int) -> None:
        """With a limit set: make room if there is none, and measure now and then."""
        arrived = self._context.statistics.input_bytes - self._input_seen
        self._input_seen += arrived
        self._headroom -= self.kept_bytes if self._gates.is_near_maxmemory else 2 * arrived + self.kept_bytes
        self.kept_bytes = 0
        if self._headroom < 0 or steady_ms >= self._measure_at_ms:
            self.make_room()

    def before_command(self, entry: CommandEntry, argv: Sequence[bytes]) -> None:
        """Near the limit: make room if there is none, and count what the command may add."""
        keyspace = self._context.keyspace
        if keyspace.groups_opened != self._groups_seen:
            self._headroom -= SLOT_GROUP_BYTES * (keyspace.groups_opened - self._groups_seen)
            self._groups_seen = keyspace.groups_opened
        if self._headroom < 0:
            self.make_room()
        if not entry.is_write:
            return
        if entry.flag_bits & _FAST or entry.spec.name in _GROWS_BY_ITS_ARGUMENTS:
            self._headroom -= sum(map(len, argv)) + ELEMENT_BYTES * len(argv) + COMMAND_BYTES
        else:
            self._headroom = UNKNOWN

    def make_room(self) -> None:
        """Measure, evict as much as is necessary and the time allows, and open or close the gates."""
        if not self._may_evict:
            self._headroom = 0
            self._set_gates(is_near=False, is_out=False)
            return
        is_hopeless = self._gates.is_out_of_memory and self._changes_seen == self._context.keyspace.changes
        if is_hopeless and self._context.keyspace.steady_ms < self._retry_at_ms:
            return  # nothing has been freed since it was last tried
        if not self.is_evicting:
            self._measure()
        if self._headroom < 0:
            self._evict()
        margin = max(self.limit // MARGIN_SHARE, MIN_MARGIN_BYTES)
        self._set_gates(is_near=self._headroom < margin, is_out=self._headroom < 0 and not self.is_evicting)

    def _measure(self) -> None:
        clock_ns = self._timer.clock_ns
        began_ns = clock_ns()
        self._headroom = self.limit - self._memory.used_bytes() + self._memory.uncounted_bytes()
        cost_ms = (clock_ns() - began_ns) // 1_000_000
        keyspace = self._context.keyspace
        self._measure_at_ms = keyspace.steady_ms + max(MEASURE_EVERY_MS, cost_ms * MEASURE_SHARE)
        self._retry_at_ms = keyspace.steady_ms + cost_ms * RETRY_SHARE
        self._changes_seen, self._groups_seen = keyspace.changes, keyspace.groups_opened

    def _evict(self) -> None:
        """Delete keys until there is headroom again, no key may go, or the time is over."""
        config = self._context.config
        self.is_evicting = False
        if config.maxmemory_policy == "noeviction":
            return
        reserve = min(max(self.limit // RESERVE_SHARE, MIN_RESERVE_BYTES), MAX_RESERVE_BYTES)
        clock_ns = self._timer.clock_ns
        began_ns, evicted = clock_ns(), 0
        while self._headroom < reserve:
            victim = self._pool.choose(config.maxmemory_policy, config.maxmemory_samples)
            if victim is None:
                break
            self._headroom += self._evict_key(*victim)
            evicted += 1
            if evicted % KEYS_PER_CLOCK_CHECK == 0 and clock_ns() - began_ns > self._time_limit_ns():
                self.is_evicting = self._headroom < 0
                break
        self._propagation.propagate_each()
        self._timer.note_spike("eviction-cycle", began_ns)

    def _evict_key(self, database: Database, key: bytes) -> int:
        """Delete a key; returns about how many bytes it took."""
        value, expires = database.stored(key), database.expiry(key) is not None
        assert value is not None
        freed = key_bytes(key, value, expires=expires, samples=SAMPLES_PER_VALUE)
        database.drop(key, "evicted")
        self._context.keyspace.evicted += 1
        self._propagation.record_deletion(database.index, key)
        return freed

    def _time_limit_ns(self) -> float:
        tenacity = self._context.config.maxmemory_eviction_tenacity
        if tenacity >= NO_TIME_LIMIT:
            return float("inf")
        steps = min(tenacity, MAX_LINEAR_TENACITY)
        growth = TENACITY_GROWTH ** max(tenacity - MAX_LINEAR_TENACITY, 0)
        return 1000 * TENACITY_STEP_US * steps * growth

    @property
    def _may_evict(self) -> bool:
        """Whether this node may evict: a replica takes what its primary decides, and a pause is a pause."""
        if not self.limit or self._gates.pause.until_ms:
            return False
        return self._gates.is_primary or not self._context.config.replica_ignore_maxmemory

    def _set_gates(self, *, is_near: bool, is_out: bool) -> None:
        if is_near is not self._gates.is_near_maxmemory or is_out is not self._gates.is_out_of_memory:
            self._gates.is_near_maxmemory, self._gates.is_out_of_memory = is_near, is_out
