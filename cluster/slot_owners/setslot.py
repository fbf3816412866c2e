"""CLUSTER SETSLOT: the steps that move a slot from one primary to another.

A tool opens the slot on both sides (IMPORTING on the target, MIGRATING on the source) and moves its keys. It
then sends NODE to the target and to the source. Only NODE changes the owner.
"""

from __future__ import annotations

from shoal.cluster.events import SetSlot, SetSlotImporting, SetSlotMigrating, SetSlotNode, SetSlotStable
from shoal.cluster.health import cluster_state
from shoal.cluster.slot_owners import drained_shards, epochs, handoffs, open_slots, ownership, releases
from shoal.cluster.slot_owners.context import SlotContext
from shoal.cluster.state.context import AdminError, Context
from shoal.cluster.state.node import Node
from shoal.cluster.voters import absent_owners, fencing


def set_slot(context: SlotContext, request: SetSlot) -> None:
    """Execute one SETSLOT. Raises AdminError with Redis's error text.

    The save skips fsync, or moving a thousand slots would wait for thousands of fsyncs on every node. After a
    power failure the node may have an older slot table, which claims with greater epochs correct. If the
    target takes a new epoch, that is still durable before it is announced (see epochs.py).
    """
    if context.myself.is_replica:
        raise AdminError("Please use SETSLOT only with masters.")
    if _changes_nothing(context, request):
        return
    handoffs.refuse_if_migrating(context, 1 << request.slot)
    if isinstance(request, SetSlotMigrating) and not request.may_replace:
        _refuse_other_target(context, request)
    context.view.releases.pop(request.slot, None)
    match request:
        case SetSlotMigrating(slot, node_id):
            _set_migrating(context, slot, node_id)
        case SetSlotImporting(slot, node_id):
            _set_importing(context, slot, node_id)
        case SetSlotStable(slot):
            context.view.close_slot(slot)
        case SetSlotNode():
            _set_node(context, request)
    context.changed()
    context.persist()


def must_wait(context: Context, request: SetSlot, now_ms: int) -> bool:
    """Whether a primary that may have been replaced must delay the end of an import.

    The new epoch would win back all the slots that its successor serves.
    Once the majority has timed out, the request runs, so that an operator can repair what is left.
    """
    return (
        request.slot in context.view.importing
        and cluster_state.may_be_replaced(context, now_ms)
        and not context.minority_seen_ms
        and request == SetSlotNode(request.slot, context.myself.id)
    )


def refuse_witness(*nodes: Node) -> None:
    """Raise AdminError if one of these nodes, which a request would give data or ask for it, is a witness."""
    for node in nodes:
        if node.is_witness:
            raise AdminError(f"Node {node.id} is a witness and holds no data")


def _changes_nothing(context: Context, request: SetSlot) -> bool:
    """Whether a tool names another node as the owner of a slot, and its claim has already arrived."""
    owner = context.view.slot_owner[request.slot]
    if not isinstance(request, SetSlotNode) or owner is None or owner.is_myself:
        return False
    return owner.id == request.node and not context.view.unclaimed_bits


def _refuse_other_target(context: Context, request: SetSlotMigrating) -> None:
    target = context.view.migrating.get(request.slot)
    if target is not None and target.id != request.node:
        raise AdminError(f"Slot {request.slot} is already migrating to {target.id}")


def _set_migrating(context: SlotContext, slot: int, node_id: str) -> None:
    if context.view.slot_owner[slot] is not context.myself:
        raise AdminError(f"I'm not the owner of hash slot {slot}")
    target = _primary(context, node_id, f"I don't know about node {node_id}")
    if not target.owns_slots and target not in context.view.migrating.values():  # once for a batch of slots
        absent_owners.send_before_slots(context, target)
    context.view.mark_migrating(slot, target)
    open_slots.unprotect_import(context, slot)


def _set_importing(context: SlotContext, slot: int, node_id: str) -> None:
    if context.view.slot_owner[slot] is context.myself:
        raise AdminError(f"I'm already the owner of hash slot {slot}")
    refuse_witness(context.myself)
    context.view.mark_importing(slot, _primary(context, node_id, f"I don't know about node {node_id}"))
    context.kept_bits &= ~(1 << slot)
    drained_shards.set_keeps_lost_keys(context, keeps=False)


def _set_node(context: SlotContext, request: SetSlotNode) -> None:
    """Assign a slot as the operator requests, first on the target and then on the source.

    When the target finishes the import, it takes an epoch above all others. Its claim must beat the source's,
    and no election has raised its epoch.
    """
    slot = request.slot
    node_id = request.node
    view = context.view
    me = context.myself
    node = _primary(context, node_id, f"Unknown node {node_id}")
    if view.slot_owner[slot] is me and node is not me:
        _give_away(context, slot, node, may_wait=request.may_wait)
        return
    view.assign(1 << slot, node)
    if node is me and slot in view.importing:
        source = view.importing[slot]
        open_slots.protect_import(context, slot, source)
        view.mark_importing(slot, None)
        epochs.bump_without_consensus(context)
        # Keep the target of an earlier atomic migration from claiming the slot if it returns.
        fencing.outdate_migration(context, slot)
        releases.send_claim(context, source)
    context.changed(announce=node is me)


def _give_away(context: SlotContext, slot: int, node: Node, *, may_wait: bool) -> None:
    """Release an empty slot to `node`. With `may_wait`, ask for that node's claim first."""
    if context.dataset.count_keys_in_slot(slot):
        raise AdminError(
            f"Can't assign hashslot {slot} to a different node while I still hold keys for this hash slot."
        )
    context.view.mark_migrating(slot, node)
    open_slots.unprotect_import(context, slot)
    if may_wait:
        releases.begin(context, slot, node)
    else:
        ownership.reassign_slots(context, node, 1 << slot)


def _primary(context: Context, node_id: str, unknown: str) -> Node:
    """Look up a primary that can hold data, or raise AdminError. `unknown` is the text for an unknown ID."""
    node = context.view.nodes.get(node_id)
    if node is None or node.handshake:
        raise AdminError(unknown)
    if node.is_replica:
        raise AdminError("Target node is not a master")
    refuse_witness(node)
    return node
