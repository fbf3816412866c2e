"""Keeps this node's plan current, and takes the steps that are its own (see planner.py)."""

from __future__ import annotations

from shoal.cluster.effects import ExportSlots, LeaveCluster, Level
from shoal.cluster.events import ExportEnded
from shoal.cluster.failover import election, manual_failover
from shoal.cluster.layout import (
    detach,
    discovery,
    eviction_warning,
    inventory,
    recovery,
    rejoin,
    specs,
    statuses,
)
from shoal.cluster.layout.planning import planner
from shoal.cluster.membership import gossip
from shoal.cluster.settings import IF_GONE
from shoal.cluster.slot_owners import ownership
from shoal.cluster.state.context import AdminError, Context
from shoal.cluster.state.health import Health
from shoal.cluster.state.history import Kind, Note
from shoal.cluster.state.layout_status import MAX_TEXT_LENGTH, Action, LayoutPlan, NodeStatus, Step
from shoal.cluster.state.spec import Spec
from shoal.cluster.voters import keepers

SETTLE_MS = 200
"""A step must stay the next one for this long. By then, news of another node's step has usually arrived."""
_PATIENT = (Action.SPREAD, Action.TAKE_OVER)
"""These also wait a node timeout: for a node that has handed over to stop, or for an election."""
RETRY_MS, MAX_RETRY_MS = 2000, 60_000
REPORT_AFTER_MS = 2000
"""Most obstacles pass sooner, and are not worth a line in the log."""


def reconcile(context: Context) -> None:
    """Runs in each sweep."""
    view, state = context.view, context.controller
    if view.spec is None or discovery.is_alone(view) or view.awaiting_failover:
        state.plan, state.planned_for = LayoutPlan(), None
        return
    rejoin.advance(context)
    own = statuses.own(context)._replace(consent=recovery.consent(context, view.spec))
    statuses.announce(context, own)
    if view.is_leaving and _is_dismissed(context):
        context.emit(LeaveCluster())
        return
    _update_plan(context, _look(context, view.spec, own))
    eviction_warning.advance(context)
    step, obstacle, is_paused = state.plan
    if obstacle and 0 < state.obstacle_due_ms <= context.now_ms:
        state.obstacle_due_ms = 0
        _report(context, f"the layout waits: {obstacle}")
    step = None if is_paused else step
    detach.advance(context, step.removes if step else "")
    is_due = step and context.now_ms >= state.step_due_ms and _is_ours(context, step)
    if step and is_due and (not step.removes or detach.is_detached(context, step.removes, own)):
        _take(context, step)


def has_work(context: Context) -> bool:
    """A cluster that only waits for more nodes may rest."""
    plan = context.controller.plan
    is_recent = bool(plan.obstacle and context.controller.obstacle_due_ms)
    return is_recent or (plan.step is not None and not plan.is_paused)


def _is_dismissed(context: Context) -> bool:
    if not context.controller.is_returning or context.health is not Health.OK:
        return False
    return context.view.is_majority_where(
        lambda node: node.is_myself or rejoin.has_forgotten_us(context, node)
    )


def _look(context: Context, spec: Spec, own: NodeStatus) -> LayoutPlan:
    view, state = context.view, context.controller
    known = {node: status for node in view.others() if (status := statuses.of(context, node)) is not None}
    known[view.myself] = own
    if own.consent and (step := recovery.next_step(context, spec, known)):
        state.planned_for = None
        return planner.unless_paused(inventory.of(context, spec, known), step)
    seen = inventory.of(context, spec, known) if view.is_majority_where(known.__contains__) else None
    is_same, state.planned_for = seen == state.planned_for, seen
    if seen is not None and (missing := keepers.why_no_majority(context.view)):
        state.planned_for = None
        return LayoutPlan(obstacle=missing)
    if seen is not None:
        return state.plan if is_same else planner.plan(seen)
    if not rejoin.is_forgotten(context):
        why = f"has no contact with a majority of the voters, or their slots keep changing. {IF_GONE}"
    elif context.myself.slot_count:
        why = "was forgotten, and stays out while it claims slots"
    elif rejoin.has_lost_slots_open(context):
        cure = "send it FLUSHALL" if context.terms is None else "restart it with an empty folder"
        why = f"was forgotten, and stays out while it has keys. If they are outdated, {cure}"
    else:
        why = "was forgotten, and returns after cluster-blacklist-ttl"
    return LayoutPlan(obstacle=f"{context.myself.id} {why}")


def _update_plan(context: Context, plan: LayoutPlan) -> None:
    state = context.controller
    if (plan.step, plan.is_paused) != (state.plan.step, state.plan.is_paused):
        state.step_due_ms, state.step_offset = context.now_ms + SETTLE_MS, context.offset
        if plan.step and plan.step.action in _PATIENT:
            state.step_due_ms += context.settings.node_timeout_ms
    if plan.obstacle != state.plan.obstacle:
        state.obstacle_due_ms = context.now_ms + REPORT_AFTER_MS
    if plan.state == "ok":
        state.failure, state.last_step = "", None
    state.plan = plan


def _is_ours(context: Context, step: Step) -> bool:
    me = context.myself
    if step.actor:
        return step.actor == me.id
    return context.settings.keeps_layout and step.other not in (me.id, me.shard_primary.id)


def _take(context: Context, step: Step) -> None:
    """A step that had no effect is repeated, less and less often."""
    state, other = context.controller, context.view.nodes.get(step.other, context.myself)
    if step != state.last_step:
        state.last_step, state.retry_at_ms, state.retry_ms = step, 0, RETRY_MS
    if context.now_ms < state.retry_at_ms:
        return
    state.retry_at_ms, state.retry_ms = context.now_ms + state.retry_ms, min(2 * state.retry_ms, MAX_RETRY_MS)
    _report(context, f"for the layout, {step}", step.slots)
    match step.action:
        case Action.REPLICATE:
            ownership.become_replica(context, other)
        case Action.RELEASE:
            ownership.leave_shard(context)
        case Action.HAND_OVER | Action.SPREAD:
            manual_failover.ask_to_take_over(context, other)
        case Action.FORGET:
            gossip.forget_node(context, other, context.settings.blacklist_ttl_s)
        case Action.MIGRATE:
            specs.count_as_new(context, step.new_shard)
            state.is_exporting = True
            context.emit(ExportSlots(step.slots, other.id))
        case Action.FINISH:
            specs.finish_resizing(context)
        case Action.TAKE_OVER:
            election.take_over(context, other)
        case Action.FORGET_FAILED:
            recovery.forget_failed_nodes(context)
        case Action.CLAIM:
            recovery.claim(context, step.slots)


def _report(context: Context, text: str, slots: int = 0) -> None:
    context.log(Level.NOTICE, f"{text[0].upper()}{text[1:]}.")
    context.record(Note(Kind.LAYOUT, "", text, slots))


def on_export_ended(context: Context, event: ExportEnded) -> None:
    text = "".join(char if char.isprintable() else " " for char in event.failure[:MAX_TEXT_LENGTH])
    context.controller.is_exporting, context.controller.failure = False, text


def set_leaving(context: Context, *, is_leaving: bool) -> None:
    """CLUSTER LEAVE."""
    if context.view.spec is None or not context.settings.keeps_layout:
        raise AdminError("CLUSTER LEAVE needs a member of a cluster with cluster-layout")
    context.view.is_leaving = is_leaving
    context.persist(fsync=True)
    context.record_own(Kind.MEMBER, "was asked to leave" if is_leaving else "was asked to stay")
