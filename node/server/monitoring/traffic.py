"""Which slots and keys the clients' commands go to: the state behind CLUSTER SLOT-STATS and HOTKEYS.

The compiled dispatcher and `CommandRunner` report to the meter, and reuse the clock readings of the command
statistics. A script counts as one command, for the keys that it declares. Refused and replayed commands do
not count.

The *rates* count accesses per key, as in Valkey. A *profile* is Redis's HOTKEYS START, which measures the
time and the bytes of each key until it is stopped.
"""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.node.implementation import IS_COMPILED
from shoal.node.server.monitoring.hot_keys import KeyProfile, KeyRates, ProfileOptions
from shoal.node.server.monitoring.slot_counters import SlotCounters
from shoal.node.server.state.command_table import CommandTable
from shoal.node.server.state.context import ServerContext

if TYPE_CHECKING or not IS_COMPILED:
    from shoal.node.server.monitoring.meter import Meter
else:
    from shoal.node.server.native.meter import Meter

_RATE_DIRECTIVES = ("hotkeys-top-k", "hotkeys-sampling-percentage", "hotkeys-window-seconds")


class Traffic:
    """The slot and key statistics of one server."""

    def __init__(self, context: ServerContext, table: CommandTable) -> None:
        self._context = context
        self._table = table
        self._rng = Random(0)  # not the server's, so that sampling cannot change what SPOP returns
        self._slot_bits = 0
        self.slots: SlotCounters | None = None
        self.rates = KeyRates(context)
        self.profile: KeyProfile | None = None
        """The latest profile, which may have stopped."""
        self.meter = Meter(self.rates, self._rng)
        self._configure()
        context.config.on_change(_RATE_DIRECTIVES, self.rates.reset)
        context.config.on_change((*_RATE_DIRECTIVES, "cluster-slot-stats-enabled"), self._configure)

    @property
    def is_profiling(self) -> bool:
        return self.profile is not None and self.profile.is_active

    @property
    def shard_slots(self) -> int:
        """The slot set of this node or its primary."""
        cluster = self._context.cluster
        return ALL_SLOTS if cluster is None else cluster.view.myself.shard_primary.slot_bits

    def start_profile(self, options: ProfileOptions) -> None:
        self.profile = KeyProfile(self._context, self._rng, options)
        self._configure()

    def stop_profile(self) -> None:
        assert self.profile is not None
        self.profile.update_times()
        self.profile.is_active = False
        self._configure()

    def reset_keys(self) -> None:
        self.profile = None
        self.rates.reset()
        self._restart_meter()

    def reset_statistics(self) -> None:
        if self.slots is not None:
            self.slots.clear(ALL_SLOTS)

    def tick(self) -> None:
        """End what is due, and clear the counters of slots that have left the shard."""
        self.rates.tick()
        if self.meter.profile is not None and self.meter.profile.is_due:
            self.stop_profile()
        if self.slots is not None and self._context.cluster is not None:
            before = self._slot_bits
            self._slot_bits = self.shard_slots
            if before != self._slot_bits:
                self.slots.clear(before & ~self._slot_bits)
        self._restart_meter()

    def _configure(self) -> None:
        """Create or drop the slot counters, and mark the commands that are to be metered."""
        config = self._context.config
        counts_slots = config.cluster_enabled and config.cluster_slot_stats_enabled
        self.slots = (self.slots or SlotCounters()) if counts_slots else None
        is_on = counts_slots or config.hotkeys_top_k > 0 or self.is_profiling
        for entry in self._table.all_entries:
            # The commands of a transaction count one by one, and share the reply of EXEC.
            entry.is_metered = is_on and entry.names_keys and entry.spec.name != "EXEC"
        self._restart_meter()

    def _restart_meter(self) -> None:
        """Give the meter the present counters and profile, and let it sample at the full rate again."""
        profile = self.profile if self.is_profiling else None
        if profile is not None:
            profile.sampler.restart()
        self.meter.restart(self.slots, profile)
