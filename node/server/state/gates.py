"""The server-wide conditions that restrict commands, and the flags that summarize them.

A part of the server reports a condition by assigning it, as in `gates.loading = True`. The flags follow at
once. While a gate is closed, the compiled dispatcher leaves each command to `gate_checks.py`.
"""

from __future__ import annotations

from collections.abc import Callable

from shoal.node.dataset.keyspace import Keyspace
from shoal.node.resp.replies import CommandError
from shoal.node.server.config.config import Config
from shoal.node.server.state.client_pause import Pause
from shoal.node.server.state.command_entry import nothing_served
from shoal.node.server.state.flag_input import FlagInput
from shoal.node.server.state.write_guard import WriteGuard

_DIRECTIVES = (
    "cluster-durable-linearizable-reads",
    "min-replicas-to-write",
    "min-replicas-max-lag",
    "replica-serve-stale-data",
    "save",
    "stop-writes-on-bgsave-error",
)
"""The directives that the flags depend on."""

READ_ONLY_REPLICA = "READONLY You can't write against a read only replica."
_MISCONF = (
    "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. "
    "Commands that may modify the data set are disabled, because this instance is configured to report "
    "errors during writes if RDB snapshotting fails (stop-writes-on-bgsave-error option). Please check the "
    "Redis logs for details about the RDB error."
)


class Gates:
    """The conditions of one server. They also decide the keyspace's `owns_expiry` and `is_propagating`."""

    # Conditions that affect every command
    loading = FlagInput[bool]()
    cluster_ok = FlagInput[bool]()
    is_primary_link_down = FlagInput[bool]()
    first_sync_ms = FlagInput[int | None]()
    """When this replica first synced after its start or its demotion, if it has."""
    is_script_suspended = FlagInput[bool]()
    has_monitors = FlagInput[bool]()
    paused_slots = FlagInput[int]()
    """The slot set that a migration is handing off, to or from this node."""
    measures_every_reply = FlagInput[bool]()
    durability_problem = FlagInput[str]()
    """Why a primary in durable mode must not serve its data, if it must not."""
    awaits_command = FlagInput[bool]()
    """Whether a primary in durable mode must see the next command that needs a marker of its own."""

    # Conditions that affect writes
    is_primary = FlagInput[bool]()
    last_save_ok = FlagInput[bool]()
    aof_error = FlagInput[str | None]()
    is_out_of_memory = FlagInput[bool]()
    cannot_confirm = FlagInput[bool]()
    """Whether a primary in durable mode has too few working replicas at this moment."""
    lacks_durable_replicas = FlagInput[bool]()
    """Whether its replicas have had time to reconnect, and there are still too few."""
    migrating_keys = FlagInput[frozenset[bytes]]()
    """The keys that MIGRATE has in flight."""

    # Conditions under which writes are propagated
    has_backlog = FlagInput[bool]()
    is_aof_recording = FlagInput[bool]()
    exported_slots = FlagInput[int]()
    """The slot set whose writes go to the target of a migration."""

    def __init__(self, config: Config, keyspace: Keyspace) -> None:
        self._config, self._keyspace = config, keyspace
        self._is_primary = self._cluster_ok = self._last_save_ok = True
        self._loading = self._is_primary_link_down = self._is_script_suspended = False
        self._has_monitors = self._measures_every_reply = False
        self._is_out_of_memory = False
        self._has_backlog = self._is_aof_recording = False
        self._aof_error: str | None = None
        self._durability_problem, self._lacks_durable_replicas = "", False
        self._awaits_command = self._cannot_confirm = False
        self._first_sync_ms: int | None = None
        self._migrating_keys: frozenset[bytes] = frozenset()
        self._paused_slots = self._exported_slots = 0
        self._write_guard = WriteGuard(keyspace)
        self.holds_migrate = False
        """Whether a request waits until no key at all is in flight, so that no further MIGRATE may start."""
        self.handoff_deadline_ms = 0
        """When commands stop waiting for `paused_slots`, and get an error instead."""
        self.pause = Pause(self._update_flags)
        self.async_loading = False
        """Whether a replica is loading a snapshot while it still serves its old dataset."""
        self.count_good_replicas: Callable[[], int] = lambda: 0
        """Counts for `min-replicas-to-write`. The result depends on the time, so it cannot be cached."""
        self.served = nothing_served() if config.cluster_enabled else None
        """In cluster mode, a level from NOT_SERVED to SERVED for each slot. `ClusterMode` maintains it."""
        self.serves_any_slot = False
        """Whether this single shard owns all slots and none is moving, so that a command may span slots."""
        self.has_databases = not config.cluster_enabled or config.cluster_single_shard
        """Whether clients may use databases other than 0."""
        self.delays_clients = False
        """Whether the primary of a single shard has a short outage, during which commands wait."""
        self.has_refused_command = False
        """Whether it may have turned a command away since its outage stopped being short."""
        self.demoted_ms: int | None = None
        """When this node last stopped being the primary of a single shard."""

        self._open_with_replicas = True, True, True
        self.is_stale_replica = False
        """Whether the primary link is down and `replica-serve-stale-data` is off."""
        self._update_flags()
        config.on_change(_DIRECTIVES, self._update_flags)

    def _update_flags(self) -> None:
        self.is_stale_replica = self._is_primary_link_down and not self._config.replica_serve_stale_data
        reads = self._cluster_ok and not (
            self._loading
            or self.is_stale_replica
            or (self._config.cluster_single_shard and not self._is_primary and self._first_sync_ms is None)
            or self.pause.until_ms
            or self._paused_slots
            or self._has_monitors
            or self._measures_every_reply
            or self._durability_problem
        )
        removals = reads and not (
            not self._is_primary
            or self._migrating_keys
            or self._cannot_confirm
            or self._lacks_durable_replicas
            or self.cannot_save
            or self._aof_error is not None
        )
        writes = removals and not self._is_out_of_memory
        if self._awaits_command:
            reads, writes = reads and not self._config.cluster_durable_linearizable_reads, False
            removals = False
        if self._is_script_suspended:
            reads = writes = removals = False
        self._open_with_replicas = reads, writes, removals
        if not self._is_script_suspended:  # a script ends under the rule that it began with
            # During a pause, the primary's offset must not advance.
            self._keyspace.owns_expiry = self._is_primary and not self.pause.until_ms and not self._loading
        self._write_guard.protect(self._migrating_keys, self._paused_slots)
        self._keyspace.is_propagating = (
            self._has_backlog or self._is_aof_recording or bool(self._exported_slots)
        )

    def open_now(self) -> tuple[bool, bool, bool]:
        """Whether reads, writes, and writes that add no data need no checks of the server's state."""
        if self._config.min_replicas_to_write and self._lacks_good_replicas:
            return self._open_with_replicas[0], False, False
        return self._open_with_replicas

    @property
    def _lacks_good_replicas(self) -> bool:
        return self.needs_replicas and self.count_good_replicas() < self._config.min_replicas_to_write

    @property
    def needs_replicas(self) -> bool:
        """Whether `min-replicas-to-write` is in force."""
        return bool(self._config.min_replicas_to_write and self._config.min_replicas_max_lag)

    @property
    def cannot_save(self) -> bool:
        """Whether writes are refused because the last snapshot failed, so that they might never be saved."""
        config = self._config
        return bool(not self._last_save_ok and config.stop_writes_on_bgsave_error and config.save)

    def check_writable(self) -> None:
        """Raise CommandError if the node's role, its disk or a lack of replicas forbids writes."""
        if not self._is_primary:
            if self._config.replica_read_only:
                raise CommandError(READ_ONLY_REPLICA)
        elif self.cannot_save:
            raise CommandError(_MISCONF)
        elif self._aof_error is not None:
            raise CommandError(f"MISCONF Errors writing to the AOF file: {self._aof_error}")
        elif self._lacks_durable_replicas or self._lacks_good_replicas:
            raise CommandError("NOREPLICAS Not enough good replicas to write.")
