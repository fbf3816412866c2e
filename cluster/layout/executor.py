"""Applies a planned step on this node, through the protocols that an operator's commands would use."""

from __future__ import annotations

from shoal.cluster.effects import ExportSlots, Level
from shoal.cluster.events import ExportEnded
from shoal.cluster.failover import election, manual_failover
from shoal.cluster.layout import desired_states, recovery
from shoal.cluster.layout.context import LayoutContext
from shoal.cluster.layout.planning.steps import Action, Step
from shoal.cluster.membership import forgetting
from shoal.cluster.slot_owners import handoffs, own_role
from shoal.cluster.state.history import Kind, Note
from shoal.cluster.state.layout_status import MAX_TEXT_LENGTH

MIN_BACKOFF_MS = 2000
MAX_BACKOFF_MS = 60_000


def apply_with_backoff(context: LayoutContext, step: Step) -> None:
    """Apply a new step at once. Retry one that is still planned afterwards, with exponential backoff."""
    state = context.controller
    if step.action in (Action.REPLICATE, Action.RELEASE) and not _prepare_to_leave(context):
        return
    if step != state.last_step:
        state.last_step = step
        state.backoff_ms = MIN_BACKOFF_MS
    elif context.now_ms < state.retry_at_ms:
        return
    state.retry_at_ms = context.now_ms + state.backoff_ms
    state.backoff_ms = min(2 * state.backoff_ms, MAX_BACKOFF_MS)
    report(context, f"for the layout, {step}", step.slots)
    _apply(context, step)


def _prepare_to_leave(context: LayoutContext) -> bool:
    """Have keys saved aside that this replica has for an absent source. Returns whether it may leave now."""
    if context.primary_link_up:
        return True  # the source saves them
    return all(handoffs.prepare_deletion(context, handoff) for handoff in context.view.handoffs.values())


def _apply(context: LayoutContext, step: Step) -> None:
    """Start the step's action.

    A shard that "counts as new" is drained first, or else filled to an even share. TAKE_OVER, FORGET_FAILED
    and CLAIM are disaster recovery, and can lose data.
    """
    assert step.actor in ("", context.myself.id), "only its actor applies a step"
    other = context.view.nodes.get(step.other, context.myself)
    match step.action:
        case Action.REPLICATE:
            assert not context.myself.owns_slots, "the full sync would delete the keys of our slots"
            own_role.become_replica(context, other)
        case Action.RELEASE:
            assert not context.myself.owns_slots, "a primary hands over before it is released"
            own_role.leave_shard(context)
        case Action.HAND_OVER | Action.SPREAD:
            manual_failover.ask_to_take_over(context, other)
        case Action.FORGET:
            forgetting.forget_node(context, other, context.settings.blacklist_ttl_s)
        case Action.MIGRATE:
            desired_states.count_as_new(context, step.new_shard)
            context.controller.is_exporting = True
            context.emit(ExportSlots(step.slots, other.id))
        case Action.FINISH:
            desired_states.finish_resharding(context)
        case Action.TAKE_OVER:
            election.take_over(context, other)
        case Action.FORGET_FAILED:
            recovery.forget_failed_nodes(context)
        case Action.CLAIM:
            recovery.claim(context, step.slots)


def on_export_ended(context: LayoutContext, event: ExportEnded) -> None:
    """Record the result of a MIGRATE step. The error goes into our status, so it must be one short line."""
    error = event.failure[:MAX_TEXT_LENGTH]
    context.controller.export_error = "".join(char if char.isprintable() else " " for char in error)
    context.controller.is_exporting = False


def report(context: LayoutContext, text: str, slots: int = 0) -> None:
    """Write a sentence to the log and to the cluster's event history."""
    context.log(Level.NOTICE, f"{text[0].upper()}{text[1:]}.")
    context.record(Note(Kind.LAYOUT, "", text, slots))
