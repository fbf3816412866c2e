"""Enforces `maxmemory`: evicts keys, and has writes refused if none can be evicted.

Measuring memory is too slow to do before each command (see `memory_usage.py`). So the headroom below the
limit is estimated conservatively, and measured when the estimate runs out and at intervals:

- Far from the limit, commands take the fast path, and `begin_turn` charges the bytes that arrived.
- Near the limit, writes take the slow path, and `before_command` charges their arguments. A script is
  charged for the writes that it calls. After a write that can add more than its arguments (SETRANGE, COPY),
  memory is measured. Buffered input and output are charged in the next turn.

Both call `make_room` when the headroom is used up. It evicts keys until their estimated sizes cover the
excess and a small reserve. If they were smaller, the next measurement shows it.

Eviction runs between commands and belongs to no client. Each key is propagated as a DEL, and a tracking
client gets the invalidation before its next reply. Eviction takes a bounded time per command or turn, and
continues in the next.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.node.commands.spec import Flag
from shoal.node.dataset.database import Database
from shoal.node.dataset.eviction.pool import EvictionPool
from shoal.node.dataset.structures.lfu import LfuSettings
from shoal.node.server.lazy_free import free_discarded
from shoal.node.server.memory_usage import MemoryUsage
from shoal.node.server.monitoring.command_timing import CommandTimer
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.context import ServerContext
from shoal.node.server.writes.propagation import Propagation

UNKNOWN = -1
"""The headroom after a command that may have used any amount."""

RESERVE_SHARE, MIN_RESERVE_BYTES, MAX_RESERVE_BYTES = 1000, 8 << 10, 1 << 20
"""The extra amount to evict: 0.1% of the limit, within these bounds."""

MARGIN_SHARE, MIN_MARGIN_BYTES = 16, 1 << 20
"""The limit is near when the headroom is below 1/16 of it, or below this minimum."""

MEASURE_EVERY_MS = 100
MEASURE_SHARE = 50
"""Measuring takes at most 1/50 of the time while no eviction is needed."""

RETRY_SHARE = 10
"""It takes at most 1/10 while out of memory. Retrying is useful because clients may release memory."""

SAMPLES_PER_VALUE = 5
ELEMENT_BYTES, COMMAND_BYTES = 64, 128
"""The overhead to expect for each argument of a write, and for each write."""

SLOT_GROUP_BYTES = 1024
"""The size of the tables that the first key in a group of slots allocates. It matters in small datasets."""

KEYS_PER_CLOCK_CHECK = 16

TENACITY_STEP_US, MAX_LINEAR_TENACITY, TENACITY_GROWTH, NO_TIME_LIMIT = 50, 10, 1.15, 100
"""`maxmemory-eviction-tenacity`: 50 µs per step up to 10, then 15% more per step. 100 means no limit."""

IMPORT_GROWTH = 4
"""Very small keys take this many times their size in a migration's message."""

_FAST, _DENYOOM = int(Flag.FAST), int(Flag.DENYOOM)
_GROWS_BY_ITS_ARGUMENTS = {
    *("SET", "SETEX", "PSETEX", "MSET", "MSETNX", "MSETEX", "GEOADD"),
    *("LINSERT", "LSET", "LMOVE", "BLMOVE", "RPOPLPUSH", "BRPOPLPUSH"),
}
"""Writes that add no more data than their arguments contain, like those with FAST or without DENYOOM."""


class Eviction:
    """Tracks the headroom below `maxmemory` and restores it."""

    def __init__(
        self, context: ServerContext, memory: MemoryUsage, propagation: Propagation, timer: CommandTimer
    ) -> None:
        self._context = context
        self._memory = memory
        self._propagation = propagation
        self._timer = timer
        self._gates = context.gates
        self.limit = 0
        """`maxmemory`, or 0 for no limit."""
        self.is_evicting = False
        """Whether eviction ran out of time and continues in the next turn."""
        self.lfu_settings = LfuSettings(self._context.rng)
        self._headroom = UNKNOWN
        self._input_seen = 0
        self.kept_bytes = 0
        """Input and output that had to be buffered since the last turn began."""
        self._measure_at_ms = self._retry_at_ms = 0
        self._changes_seen = -1
        self._groups_seen = 0
        self._pool = EvictionPool(self._context.keyspace, self._context.rng)

    def apply_config(self) -> None:
        """Apply the limit and the policy. Eviction starts with the next command or turn."""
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
        """Charge the last turn's traffic, and make room if needed. Called only while there is a limit."""
        arrived = self._context.statistics.input_bytes - self._input_seen
        self._input_seen += arrived
        self._headroom -= self.kept_bytes if self._gates.is_near_maxmemory else 2 * arrived + self.kept_bytes
        self.kept_bytes = 0
        if self._headroom < 0 or steady_ms >= self._measure_at_ms:
            self.make_room()

    def before_command(self, entry: CommandEntry, argv: Sequence[bytes]) -> None:
        """Make room if needed, and charge what the command may add. Called only near the limit."""
        keyspace = self._context.keyspace
        if keyspace.groups_opened != self._groups_seen:
            self._headroom -= SLOT_GROUP_BYTES * (keyspace.groups_opened - self._groups_seen)
            self._groups_seen = keyspace.groups_opened
        if self._headroom < 0:
            self.make_room()
        self.charge(entry, argv)

    def charge(self, entry: CommandEntry, argv: Sequence[bytes]) -> None:
        """Charge what a command may add. Called only near the limit."""
        if not entry.is_write:
            return
        may_grow = entry.flag_bits & _DENYOOM and not entry.flag_bits & _FAST
        if may_grow and entry.spec.name not in _GROWS_BY_ITS_ARGUMENTS:
            self._headroom = UNKNOWN
        else:
            self._headroom -= sum(map(len, argv)) + ELEMENT_BYTES * len(argv) + COMMAND_BYTES

    def admit_import(self, argv: Sequence[bytes]) -> bool:
        """Charge a message from the source of a migration, or return False while eviction is behind."""
        if not self.limit:
            return True
        if self._headroom < 0 and not self.is_evicting:
            self.make_room()
        if self.is_evicting:
            return False
        self._headroom -= IMPORT_GROWTH * sum(map(len, argv)) + COMMAND_BYTES
        return True

    def make_room(self) -> None:
        """Measure, evict as needed within the time limit, and update the gates."""
        if not self._may_evict:
            self._headroom = 0
            self._set_gates(is_near=False, is_out=False)
            return
        if self._context.keyspace.discarded:
            self.is_evicting = False
            if free_discarded(self._context.keyspace, self._timer.clock_ns):
                # Do not evict or refuse anything because of memory that is being freed.
                self._headroom, self._changes_seen = UNKNOWN, -1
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
        """Evict until there is enough headroom, no candidate is left, or the time is up."""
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
        self._timer.record_spike("eviction-cycle", began_ns)

    def _evict_key(self, database: Database, key: bytes) -> int:
        """Evict a key and return its estimated size."""
        freed = database.store.memory_bytes(key, SAMPLES_PER_VALUE)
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
        """Nothing is evicted during a pause. By default, a replica leaves eviction to its primary."""
        if not self.limit or self._gates.pause.until_ms:
            return False
        return self._gates.is_primary or not self._context.config.replica_ignore_maxmemory

    def _set_gates(self, *, is_near: bool, is_out: bool) -> None:
        if is_near is not self._gates.is_near_maxmemory or is_out is not self._gates.is_out_of_memory:
            self._gates.is_near_maxmemory, self._gates.is_out_of_memory = is_near, is_out
