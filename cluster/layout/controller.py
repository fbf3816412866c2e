"""The reconcile loop, which moves the cluster towards its desired state one step at a time.

Every node runs the loop in each sweep, which is a tick that examines all nodes:

1. Observe: exchange statuses, and build an inventory of the cluster (observer.py).
2. Plan: compute the next step from that inventory (planning/planner.py).
3. Apply: take the step, if it names this node as its actor (executor.py).

The loop is level-triggered. No plan is saved, so after a crash or a failover it goes on from what it sees.
"""

from __future__ import annotations

from shoal.cluster.effects import LeaveCluster
from shoal.cluster.layout import (
    detach,
    discovery,
    eviction_warning,
    executor,
    observer,
    recovery,
    rejoin,
    statuses,
)
from shoal.cluster.layout.context import LayoutContext
from shoal.cluster.layout.planning import planner
from shoal.cluster.layout.planning.steps import Action, LayoutPlan, Step
from shoal.cluster.layout.statuses import Statuses
from shoal.cluster.settings import IF_GONE
from shoal.cluster.state.context import AdminError
from shoal.cluster.state.desired_state import DesiredState
from shoal.cluster.state.health import Health
from shoal.cluster.state.history import Kind
from shoal.cluster.voters import fencing

DEBOUNCE_MS = 200
"""How long a step must stay the next one. By then, news of another node's step has usually arrived."""
_DELAYED_ACTIONS = (Action.SPREAD, Action.TAKE_OVER)
"""Actions that also wait a node timeout: for a node that has handed over to stop, or for an election."""
REPORT_AFTER_MS = 2000
"""How long an obstacle must last to be logged. Most pass sooner."""


def reconcile(context: LayoutContext) -> None:
    """Run one round of observe, plan and apply."""
    view = context.view
    if not view.may_manage_cluster or discovery.is_alone(view):
        context.controller.plan = LayoutPlan()
        context.controller.last_observed = None
        return
    assert view.desired_state is not None, "a self-managing cluster has a desired state"
    rejoin.advance(context)

    known = _exchange_statuses(context, view.desired_state)
    if view.is_leaving and _is_decommissioned(context):
        context.emit(LeaveCluster())
        return

    _store_plan(context, _plan(context, view.desired_state, known))
    eviction_warning.advance(context)
    _report_lasting_obstacle(context)

    _apply_when_due(context, known)


def has_work(context: LayoutContext) -> bool:
    """Whether the controller needs frequent ticks. It does not while it only waits for more nodes."""
    state = context.controller
    has_unreported_obstacle = bool(state.plan.obstacle and state.obstacle_due_ms)
    return has_unreported_obstacle or state.plan.runnable_step is not None


def set_leaving(context: LayoutContext, *, is_leaving: bool) -> None:
    """Handle CLUSTER LEAVE: mark this node for decommissioning, or cancel that."""
    if not context.view.is_self_managing or not context.settings.runs_layout_controller:
        raise AdminError("CLUSTER LEAVE needs a member of a cluster with cluster-layout")
    context.view.is_leaving = is_leaving
    context.persist(fsync=True)
    context.record_own(Kind.MEMBER, "was asked to leave" if is_leaving else "was asked to stay")


# Observe


def _exchange_statuses(context: LayoutContext, desired: DesiredState) -> Statuses:
    """Publish this node's status, and return it with the current statuses of its peers."""
    own = statuses.own(context)._replace(consent=recovery.consent(context, desired))
    statuses.announce(context, detach.status_for_peers(context, own))
    return statuses.collect(context, own)


def _is_decommissioned(context: LayoutContext) -> bool:
    """Whether a quorum has forgotten this node, and no shard needs its data, so that it may leave."""
    if not context.controller.is_rejoining or context.health is not Health.OK:
        return False
    if detach.is_unfenced_member(context):
        return False
    return context.view.is_majority_where(
        lambda node: node.is_myself or rejoin.has_forgotten_us(context, node)
    )


# Plan


def _plan(context: LayoutContext, desired: DesiredState, known: Statuses) -> LayoutPlan:
    """Compute the plan. Only disaster recovery can act without a quorum."""
    state = context.controller
    previous = state.last_observed
    state.last_observed = None
    if step := recovery.next_step(context, desired, known):
        return planner.unless_paused(observer.observe(context, desired, known), step)
    if obstacle := _why_no_quorum(context, known):
        return LayoutPlan(obstacle=obstacle)
    observed = observer.observe(context, desired, known)
    state.last_observed = observed
    if observed == previous:
        return state.plan
    return planner.plan(observed)


def _why_no_quorum(context: LayoutContext, known: Statuses) -> str:
    """Explain why this node lacks a quorum of the voters or for the fencing table. Empty if it has both."""
    if context.view.is_majority_where(lambda node: node in known):
        return fencing.why_no_majority(context.view)
    if rejoin.is_forgotten(context):
        reason = rejoin.why_still_out(context)
    else:
        reason = f"has no contact with a majority of the voters, or their slots keep changing. {IF_GONE}"
    return f"{context.myself.id} {reason}"


def _store_plan(context: LayoutContext, plan: LayoutPlan) -> None:
    """Make `plan` the current one, and restart the timers of a step or an obstacle that has changed."""
    state = context.controller
    if plan.step != state.plan.step or plan.is_paused != state.plan.is_paused:
        state.step_offset = context.offset
        state.step_due_ms = context.now_ms + DEBOUNCE_MS
        if plan.step and plan.step.action in _DELAYED_ACTIONS:
            state.step_due_ms += context.settings.node_timeout_ms
    if plan.obstacle != state.plan.obstacle:
        state.obstacle_due_ms = context.now_ms + REPORT_AFTER_MS
    if plan.state == "ok":
        state.export_error = ""
        state.last_step = None
    state.plan = plan


def _report_lasting_obstacle(context: LayoutContext) -> None:
    """Log once why the layout waits, if that reason has lasted `REPORT_AFTER_MS`."""
    state = context.controller
    if state.plan.obstacle and 0 < state.obstacle_due_ms <= context.now_ms:
        state.obstacle_due_ms = 0
        executor.report(context, f"the layout waits: {state.plan.obstacle}")


# Apply


def _apply_when_due(context: LayoutContext, known: Statuses) -> None:
    """Apply the planned step if it is ours, has been stable, and removes no replica that is still needed."""
    state = context.controller
    step = state.plan.runnable_step
    detach.advance(context, step.removes if step else "")
    if step is None or context.now_ms < state.step_due_ms or not _is_actor(context, step):
        return
    if step.removes and not detach.is_detached(context, step.removes, known):
        return
    executor.apply_with_backoff(context, step)


def _is_actor(context: LayoutContext, step: Step) -> bool:
    """Whether this node should take the step. No node forgets itself or its own primary."""
    me = context.myself
    if step.actor:
        return step.actor == me.id
    return context.settings.runs_layout_controller and step.other not in (me.id, me.shard_primary.id)
