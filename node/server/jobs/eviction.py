"""Enforces `maxmemory`: evicts keys, and has writes refused if none can be evicted.

Only data counts (`memory_usage.py`). Both dispatchers compare `keyspace.data_bytes` with its maximum before
a command that may add data, and `make_room` is called if it is greater. It is also a job.

Eviction frees a little more than it must. The writes that follow then find room, and keys are
chosen and propagated in batches, which is several times faster than one by one.

Eviction runs between commands and belongs to no client. Each key is propagated as a DEL, and a tracking
client gets the invalidation before its next reply. Eviction takes a bounded time per command or turn, and
continues in the next.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.cluster.effects import Level
from shoal.cluster.state.handoff_state import Handoff, Stage
from shoal.cluster.state.history import Kind, Tag
from shoal.node.dataset.eviction.victims import victims
from shoal.node.dataset.keyspace_state import NO_LIMIT
from shoal.node.dataset.structures.lfu import LfuSettings
from shoal.node.implementation import IS_COMPILED
from shoal.node.server.jobs.memory_usage import EMPTY_SERVER_BYTES
from shoal.node.server.jobs.schedule import NEVER, NOW
from shoal.node.server.monitoring.command_timing import CommandTimer
from shoal.node.server.state.context import ServerContext
from shoal.node.server.writes.propagation import Propagation

RESERVE_SHARE = 256
"""A batch may free this fraction of the limit in addition."""

BATCH_KEYS = 256 if IS_COMPILED else 16
"""A batch of this size takes a few hundred microseconds."""

TENACITY_STEP_US = 50
MAX_LINEAR_TENACITY = 10
TENACITY_GROWTH = 1.15
NO_TIME_LIMIT = 100
"""`maxmemory-eviction-tenacity`: 50 µs per step up to 10, then 15% more per step. 100 means no limit."""


class Eviction:
    """Keeps the data below `maxmemory`."""

    def __init__(self, context: ServerContext, propagation: Propagation, timer: CommandTimer) -> None:
        self._context = context
        self._keyspace = context.keyspace
        self._gates = context.gates
        self._propagation = propagation
        self._timer = timer
        self.limit = 0
        """`maxmemory`, or 0 for no limit."""
        self.is_evicting = False
        """Whether eviction ran out of time and continues in the next turn."""
        self.lfu_settings = LfuSettings(context.rng)
        self._reported_imports: set[str] = set()

    def apply_config(self) -> None:
        """Apply the limit and the policy. Eviction starts with the next command or turn."""
        config = self._context.config
        lfu = self.lfu_settings
        lfu.log_factor = config.lfu_log_factor
        lfu.decay_minutes = config.lfu_decay_time
        keyspace = self._keyspace
        policy = config.maxmemory_policy
        keyspace.set_lfu(lfu if policy.endswith("lfu") else None)
        keyspace.saves_access_info = policy.endswith(("lru", "lfu"))  # idle times or counters, in snapshots
        self.limit = config.maxmemory
        keyspace.max_data_bytes = min(self.limit - EMPTY_SERVER_BYTES, NO_LIMIT) if self.limit else NO_LIMIT
        self.is_evicting = self._gates.is_out_of_memory = False

    def due_ms(self) -> int:
        """NOW if the data is over the limit, or was at the last check, and otherwise NEVER."""
        is_tight = self.limit and (self._keyspace.is_over_limit or self._gates.is_out_of_memory)
        return NOW if is_tight or self.is_evicting else NEVER

    def latest_ms(self) -> int:
        """NOW while eviction is unfinished. Otherwise NEVER, so that this job wakes no idle node."""
        return NOW if self.is_evicting else NEVER

    def admit_import(self) -> bool:
        """Whether a message from the source of a migration may be read, or must wait for eviction."""
        if self.limit and not self.is_evicting:
            self.make_room()
        return not self.is_evicting

    def make_room(self) -> None:
        """Evict as needed within the time limit, and note whether commands that add data must get OOM.

        They do if the data is still over the limit and nothing more can be evicted. This is called only while
        there is a limit.
        """
        self.is_evicting = is_out_of_memory = False
        if self._keyspace.is_over_limit and self._may_evict:
            if self._context.config.maxmemory_policy != "noeviction":
                self._evict()
            is_out_of_memory = self._keyspace.is_over_limit and not self.is_evicting
        # An assignment to the gates runs Python code, and this may be called before every command.
        if is_out_of_memory is not self._gates.is_out_of_memory:
            self._gates.is_out_of_memory = is_out_of_memory

    def _evict(self) -> None:
        """Evict until the data is within the limit, no candidate is left, or the time is up."""
        clock_ns = self._timer.clock_ns
        began_ns = clock_ns()
        while self._evict_batch() and self._keyspace.is_over_limit:
            if clock_ns() - began_ns > self._time_limit_ns():
                self.is_evicting = True
                break
        self._propagation.propagate_each()
        self._timer.record_spike("eviction-cycle", began_ns)

    def _evict_batch(self) -> bool:
        """Evict one batch of keys, aiming a little below the limit.

        Returns False if the policy allows no key.
        """
        keyspace = self._keyspace
        config = self._context.config
        propagation = self._propagation
        wanted_bytes = keyspace.max_data_bytes - self.limit // RESERVE_SHARE
        excess_share = (keyspace.data_bytes - wanted_bytes) / max(keyspace.data_bytes, 1)
        count = min(int(excess_share * len(keyspace)) + 1, BATCH_KEYS)
        chosen = victims(
            keyspace, self._context.rng, config.maxmemory_policy, config.maxmemory_samples, count
        )
        evicted = 0
        is_propagating = propagation.is_wanted
        for database, keys in chosen:
            done = database.evict(keys, keyspace.data_bytes - wanted_bytes)
            evicted += done
            if is_propagating:
                propagation.record_deletions(database.index, keys[:done])
            if keyspace.data_bytes <= wanted_bytes:
                break
        keyspace.evicted += evicted
        if evicted and (cluster := self._context.cluster) is not None and cluster.view.handoffs:
            self._report_imports(cluster.view.handoffs.values())
        return evicted > 0

    def _report_imports(self, handoffs: Iterable[Handoff]) -> None:
        """Warn that keys are evicted while slots are being imported.

        Each `Handoff` is an atomic slot migration, and each import is reported once. No tool has warned of
        one that `cluster-layout` starts.
        """
        arriving = {each.name: each.slots for each in handoffs if each.stage is Stage.ARRIVING}
        for name in sorted(arriving.keys() - self._reported_imports):
            self._context.log(Level.WARNING, f"Evicting keys to make room for slot migration {name}.")
            text = "evicts keys to make room for slots"
            self._context.record(Kind.MIGRATION, text, arriving[name], (Tag.EVICTS,))
        self._reported_imports = set(arriving)

    def _time_limit_ns(self) -> float:
        """How long one call may evict, according to `maxmemory-eviction-tenacity`."""
        tenacity = self._context.config.maxmemory_eviction_tenacity
        if tenacity >= NO_TIME_LIMIT:
            return float("inf")
        steps = min(tenacity, MAX_LINEAR_TENACITY)
        growth = TENACITY_GROWTH ** max(tenacity - MAX_LINEAR_TENACITY, 0)
        return 1000 * TENACITY_STEP_US * steps * growth

    @property
    def _may_evict(self) -> bool:
        """Whether this node may evict now.

        Nothing is evicted during a pause. By default, a replica leaves eviction to its primary.

        Loading must end first, or the rest of an AOF would build a part of an evicted value again.
        """
        if self._gates.pause.until_ms or self._gates.loading:
            return False
        return self._gates.is_primary or not self._context.config.replica_ignore_maxmemory
