"""CLUSTER SETSLOT: a slot's way from one primary to another.

A slot is opened on both sides (IMPORTING at the target, MIGRATING at the source), its keys are moved one by
one, and NODE at the target, then at the source, closes it. Only the last step changes an owner.
"""

from __future__ import annotations

from shoal.cluster import epochs, open_slots
from shoal.cluster.context import AdminError, Context
from shoal.cluster.events import SetSlot, SetSlotImporting, SetSlotMigrating, SetSlotNode, SetSlotStable
from shoal.cluster.view import Node


def set_slot(context: Context, request: SetSlot) -> None:
    """Carry out one SETSLOT. Raises AdminError with the text clients know.

    The save need not be durable at once: a node that loses it to a power failure comes back with an older
    slot table, which the others' gossip and greater epochs put right. (A new epoch, where the importer
    takes one, is durable before anybody hears of it: see epochs.py.) Resharding a thousand slots
    would otherwise wait for thousands of fsyncs on every node.
    """
    if context.myself.is_replica:
        raise AdminError("Please use SETSLOT only with masters.")
    match request:
        case SetSlotMigrating(slot, node_id):
            _set_migrating(context, slot, node_id)
        case SetSlotImporting(slot, node_id):
            _set_importing(context, slot, node_id)
        case SetSlotStable(slot):
            context.view.close_slot(slot)
        case SetSlotNode(slot, node_id):
            _set_node(context, slot, node_id)
    context.changed()
    context.persist()


def _set_migrating(context: Context, slot: int, node_id: str) -> None:
    if context.view.slot_owner[slot] is not context.myself:
        raise AdminError(f"I'm not the owner of hash slot {slot}")
    context.view.mark_migrating(slot, _primary(context, node_id, f"I don't know about node {node_id}"))
    open_slots.forget_import(context, slot)


def _set_importing(context: Context, slot: int, node_id: str) -> None:
    if context.view.slot_owner[slot] is context.myself:
        raise AdminError(f"I'm already the owner of hash slot {slot}")
    context.view.mark_importing(slot, _primary(context, node_id, f"I don't know about node {node_id}"))


def _set_node(context: Context, slot: int, node_id: str) -> None:
    """Bind a slot by the operator's word: at the target first, then at the source.

    The target gives itself an epoch above all others when it closes the import: its claim must beat the
    source's, whose epoch may be the greater one, and no vote has raised it.

    The source answers for the slot until it hears that claim, usually before the operator's word reaches it.
    Did it let go at once, and the target died before it was heard, nobody would own the slot: the target's
    replicas do not know yet that it is theirs, and the source has given it away.
    """
    view, me = context.view, context.myself
    node = _primary(context, node_id, f"Unknown node {node_id}")
    if view.slot_owner[slot] is me and node is not me:
        _give_away(context, slot, node)
        return
    view.assign(1 << slot, node)
    if node is me and slot in view.importing:
        open_slots.note_import(context, slot, view.importing[slot])
        view.mark_importing(slot, None)
        epochs.bump_without_consensus(context)
    context.changed(news=node is me)


def _give_away(context: Context, slot: int, node: Node) -> None:
    if context.dataset.count_keys_in_slot(slot):
        raise AdminError(
            f"Can't assign hashslot {slot} to a different node while I still hold keys for this hash slot."
        )
    context.view.mark_migrating(slot, node)
    open_slots.forget_import(context, slot)


def _primary(context: Context, node_id: str, unknown: str) -> Node:
    node = context.view.nodes.get(node_id)
    if node is None or node.handshake:
        raise AdminError(unknown)
    if node.is_replica:
        raise AdminError("Target node is not a master")
    return node
