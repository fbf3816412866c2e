"""What the reasons mean for a node's health. `shoal.cluster.failover.resignation` acts on the result."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.cluster.events import HealthChanged
from shoal.cluster.settings import max_busy_seconds
from shoal.cluster.state.health import Health
from shoal.node.server.reasons.reason import Parts, Reason

HEALTHY = HealthChanged()


def check(reasons: Iterable[Reason], parts: Parts) -> HealthChanged:
    """Runs in each tick. A node that shuts down has a handover of its own."""
    found = [each.health(parts) for each in reasons if each.health and each.describe(parts)]
    found = [each for each in found if each.health is not Health.OK]
    if not (own := [each for each in found if each.health is not Health.CUT_OFF]):
        return found[0] if found else HEALTHY
    why = next((each.why_not_serving for each in own if each.why_not_serving), "")
    return HealthChanged(max(each.health for each in own), "" if parts.gates.pause.shutdown_until_ms else why)


def delayed(parts: Parts) -> HealthChanged:
    return HealthChanged(Health.DELAYED)


def in_script(parts: Parts) -> HealthChanged:
    """A script may take as long as any command. One in the debugger waits for an operator."""
    scripts, cluster = parts.scripts, parts.cluster
    assert cluster is not None
    is_running = scripts.busy is not None and scripts.calls.debugger is None
    if is_running and scripts.suspension.elapsed_ms > 1000 * max_busy_seconds(cluster.settings):
        return HealthChanged(Health.STUCK, "a script does not end")
    return HealthChanged(Health.IN_SCRIPT if scripts.has_unfinished_writes else Health.DELAYED)


def failed_aof(parts: Parts) -> HealthChanged:
    return HealthChanged(Health.DISK_ERROR, f"it cannot write the AOF: {parts.gates.aof_error}")


def failed_snapshot(parts: Parts) -> HealthChanged:
    return HealthChanged(Health.DISK_ERROR, "it cannot save a snapshot")


def failed_rewrite(parts: Parts) -> HealthChanged:
    return HealthChanged(Health.DISK_ERROR)


def unsaved(parts: Parts) -> HealthChanged:
    """A primary stays unless it can confirm no write until it has saved its term or its position."""
    assert parts.cluster is not None
    terms = parts.cluster.machine.terms
    may_confirm = parts.replication.markers.may_confirm and not parts.gates.lacks_durable_replicas
    if terms is None or (terms.leading is not None and may_confirm):
        return HealthChanged(Health.UNSAVED)
    why = f"durable mode needs nodes.conf, which it cannot save: {parts.cluster.save_error}"
    return HealthChanged(Health.UNSAVED, why)


def catching_up(parts: Parts) -> HealthChanged:
    return _cut_off(parts, "it cannot catch up with the shared state")


def without_replicas(parts: Parts) -> HealthChanged:
    """In durable mode: no replica is linked, although enough of them run to go on without this node."""
    assert parts.cluster is not None
    running = sum(node.is_working for node in parts.cluster.view.myself.replicas)
    is_alone = parts.gates.cannot_confirm and not parts.replication.stream.attached
    if is_alone and running > parts.cluster.settings.durable_replicas:
        return _cut_off(parts, "no replica can link to it")
    return HEALTHY


def _cut_off(parts: Parts, why: str) -> HealthChanged:
    """While the cluster itself is down or starting, the fault is not this node's."""
    assert parts.cluster is not None
    view = parts.cluster.view
    is_awaited = view.myself.owns_slots and view.state_ok and view.has_heard_from_majority()
    return (
        HealthChanged(Health.CUT_OFF, why, not parts.replication.stream.attached) if is_awaited else HEALTHY
    )
