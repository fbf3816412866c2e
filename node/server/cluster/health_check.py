"""Finds out whether this node can serve. `shoal.cluster.failover.resignation` acts on the result."""

from __future__ import annotations

from shoal.cluster.events import HealthChanged
from shoal.cluster.machine import ClusterMachine
from shoal.cluster.settings import max_busy_seconds
from shoal.cluster.state.health import Health
from shoal.node.server.persistence.aof_state import AofMode, AofState
from shoal.node.server.replication.marker_log import MarkerLog
from shoal.node.server.scripting.scripts import Scripts
from shoal.node.server.state.context import ServerContext


class HealthCheck:
    """Only faults of this node count. A replica would share a lack of memory or of other replicas."""

    def __init__(self, context: ServerContext, aof: AofState, markers: MarkerLog, scripts: Scripts) -> None:
        self._gates, self._aof, self._markers, self._scripts = context.gates, aof, markers, scripts

    def run(self, machine: ClusterMachine, nodes_file_error: str) -> HealthChanged:
        gates, health, why = self._gates, Health.OK, ""
        is_paused = gates.pause.operator_until_ms or gates.pause.shutdown_until_ms
        if is_paused or gates.loading or gates.is_script_suspended:
            health = Health.DELAYED
        if self._scripts.has_unfinished_writes:
            health = Health.IN_SCRIPT
        if self._is_stuck(machine):
            health, why = Health.STUCK, "a script does not end"
        if gates.aof_error is not None:
            health, why = Health.DISK_ERROR, f"it cannot write the AOF: {gates.aof_error}"
        elif gates.cannot_save:
            health, why = Health.DISK_ERROR, "it cannot save a snapshot"
        elif self._aof.state is AofMode.WAITING and not self._aof.last_rewrite_ok:
            health = Health.DISK_ERROR
        if nodes_file_error:
            health = Health.UNSAVED
            if not why and self._needs_nodes_file(machine):
                why = f"durable mode needs nodes.conf, which it cannot save: {nodes_file_error}"
        return HealthChanged(health, "" if gates.pause.shutdown_until_ms else why)

    def _is_stuck(self, machine: ClusterMachine) -> bool:
        """A script may take as long as any command. One in the debugger waits for an operator."""
        if self._scripts.busy is None or self._scripts.calls.debugger is not None:
            return False
        return self._scripts.suspension.elapsed_ms > 1000 * max_busy_seconds(machine.settings)

    def _needs_nodes_file(self, machine: ClusterMachine) -> bool:
        """Whether a primary can confirm no write until it has saved its term or its position."""
        if machine.terms is None:
            return False
        is_leading = machine.terms.leading is not None
        return not (is_leading and self._markers.may_confirm) or self._gates.lacks_durable_replicas
