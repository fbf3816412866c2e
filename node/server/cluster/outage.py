"""Times a primary's outage, and decides how long its clients wait.

How it arises: a replica restarts, or the majority is out of reach for a moment. The primary cannot serve, but
nobody has replaced it.
Why it matters: clients without cluster support cope badly with a single failure. A Celery worker stops for
good once a few of its acknowledgments have failed, unless all its connections close. But clients that wait on
a primary which is cut off would never reach its successor.
The rule: with `cluster-single-shard`, the primary delays commands while the outage is short. After that it
closes all connections of applications together, as after a demotion. If it answers NOREPLICAS, it does that
only once it serves again, because a worker that gets this error while it reconnects exits.
Why it ends: an outage is short for a node timeout plus `GRACE_MS`. A primary that is cut off has spent the
node timeout when it notices, so only `GRACE_MS` is left.

`durable/outage_check.py` picks the commands that wait, also in a cluster of several shards.
"""

from __future__ import annotations

from collections.abc import Callable

from shoal.cluster.effects import Level
from shoal.cluster.state.view import ClusterView
from shoal.node.server.clients.postponed import PostponedCommands
from shoal.node.server.cluster.single_shard.command_check import why_unavailable
from shoal.node.server.state.context import ServerContext

GRACE_MS = 5000
"""Covers the restart of a process, however short the node timeout is."""


class Outage:
    """Sets the flag `delays_clients`, which makes commands wait instead of failing."""

    def __init__(self, context: ServerContext, view: ClusterView, postponed: PostponedCommands) -> None:
        self._context = context
        self._view = view
        self._postponed = postponed
        self.disconnect_applications: Callable[[], None] = lambda: None
        self.seems_replaced = False
        """Whether this primary has been cut off for so long that it acts as if it had been demoted."""
        self._since_ms: int | None = None
        self._cut_off_since_ms: int | None = None
        self._is_disconnect_deferred = False
        self._conditions: tuple[object, ...] = ()

    @property
    def limit_ms(self) -> int:
        """How long an outage is short. No command waits longer to start, or for its confirmation."""
        return self._context.config.cluster_node_timeout + GRACE_MS

    def update(self) -> None:
        """Start, continue or end the outage, and retry the delayed commands if anything has changed.

        Call this on each tick, and before any command runs under changed conditions.

        Besides a cluster that is down, the outages are those of durable mode, in which replicas confirm each
        write: a write could not be confirmed now, or the primary must not serve its data at all.
        """
        gates = self._context.gates
        view = self._view
        is_down = bool(gates.cannot_confirm or gates.durability_problem or not view.state_ok)
        if is_down and view.myself.is_primary and not gates.loading:
            self._continue()
        elif self._since_ms is not None:
            self._end()
        conditions = (
            gates.delays_clients,
            gates.has_long_outage,
            gates.cannot_confirm,
            gates.lacks_durable_replicas,
            gates.durability_problem,
            view.state_ok,
        )
        if conditions != self._conditions:
            self._conditions = conditions
            self._postponed.retry_soon()
            if gates.delays_clients or gates.cannot_confirm:
                self._postponed.add_blocked_clients()  # a blocked pop must not take an element now

    def _continue(self) -> None:
        """Delay clients while the outage is short, and disconnect them when it becomes long."""
        gates = self._context.gates
        was_delaying = gates.delays_clients
        seemed_replaced = self.seems_replaced
        is_short = self._update_timers()
        gates.has_long_outage = not is_short
        # `serves_any_slot` holds on a single shard that has all slots, while none is moving.
        gates.delays_clients = is_short and gates.serves_any_slot
        has_become_long = was_delaying and not gates.delays_clients
        is_newly_replaced = self.seems_replaced and not seemed_replaced
        if has_become_long or is_newly_replaced:
            gates.has_refused_command = False  # `_end` asks whether a command has failed since
            # If `why_unavailable` has no reason, writes get NOREPLICAS, so disconnect only afterwards.
            self._is_disconnect_deferred = not why_unavailable(self._context, is_write=True)
            if not self._is_disconnect_deferred:
                self._disconnect("the outage has lasted too long")

    def _end(self) -> None:
        """End the outage. Disconnect clients now if they stayed connected and have received errors."""
        gates = self._context.gates
        if self._is_disconnect_deferred and gates.has_refused_command:
            self._disconnect("commands have failed during a long outage")
        self._since_ms = None
        self._cut_off_since_ms = None
        gates.delays_clients = False
        gates.has_long_outage = False
        self.seems_replaced = False
        self._is_disconnect_deferred = False

    def _disconnect(self, reason: str) -> None:
        """Close the applications' connections, if this node serves them like a standalone server."""
        if self._context.gates.serves_any_slot:
            self._context.log(Level.WARNING, f"Disconnecting applications: {reason}.")
            self.disconnect_applications()

    def _update_timers(self) -> bool:
        """Update the outage's timers, and return whether it is still short."""
        now_ms = self._context.keyspace.steady_ms
        if self._since_ms is None:
            self._since_ms = now_ms
        if not self._is_partitioned():
            self._cut_off_since_ms = None
        elif self._cut_off_since_ms is None:
            self._cut_off_since_ms = now_ms
        cut_off_ms = 0 if self._cut_off_since_ms is None else now_ms - self._cut_off_since_ms
        self.seems_replaced = cut_off_ms >= GRACE_MS
        is_short = now_ms - self._since_ms < self.limit_ms
        return is_short and not self.seems_replaced

    def _is_partitioned(self) -> bool:
        """Whether the silent voters could elect a successor. One that refuses connections has exited."""
        view = self._view
        return not view.state_ok and view.is_majority_where(
            lambda node: node.is_failing and not node.connection.is_refused
        )
