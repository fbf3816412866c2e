"""Data files record their shard, so a replica that restarts knows whether it has its shard's data.

How it arises: a replica changes shards, syncs and restarts. Its snapshot may be from before the change. Its
keys cannot tell, because their slots may have migrated either way.
Why it matters: with another shard's data, it must not take over. With its own, it may have the last copy.
The rule:
- `context.data_shard` is the shard whose data is in memory. It comes from the data files or from a full sync,
  and the server writes it to every snapshot and to the AOF.
- An empty dataset has no shard until it is copied. Otherwise a node that has lost its files would pass for
  a copy of an empty shard.
- A dataset can get another shard id: a primary starts from a backup, or announces its first id after an
  upgrade from Redis 7.0. The files keep the old id until they are replaced, so nodes.conf lists it in
  `view.former_shard_ids`. The list ends with a change of shards, or when unrelated data arrives.
- At startup, a replica has its shard's data if the files have one of these ids.

Files of Redis, Valkey and earlier releases have no id. Only for them do the keys decide.
"""

from __future__ import annotations

from shoal.cluster.events import DatasetCopied
from shoal.cluster.membership import gossip
from shoal.cluster.slots import SLOT_COUNT
from shoal.cluster.state.context import Context
from shoal.cluster.state.node import Node


def is_loaded(context: Context, primary: Node) -> bool:
    """Whether the data that a replica has loaded is that of its primary's shard."""
    if context.view.awaits_copy:
        return False
    if context.data_shard:
        return context.data_shard in (context.myself.shard_id, *context.view.former_shard_ids)
    return _has_keys_of(context, primary)


def _has_keys_of(context: Context, primary: Node) -> bool:
    """Whether the loaded keys seem to be those of this primary's shard.

    A guess: half of the keys must belong here. Some slots of another shard may have migrated here.
    """
    if primary.slot_count == SLOT_COUNT:
        return not context.dataset.is_empty()
    count = context.dataset.count_keys_in_slot
    own = sum(map(count, {*primary.slots(), *context.view.importing}))
    return own > 0 and 2 * own >= sum(map(count, range(SLOT_COUNT)))


def current(context: Context) -> str:
    """The shard id for a data file that is written now, or an empty string."""
    if context.data_shard or not context.has_shard_data:
        return context.data_shard
    return context.myself.shard_id if context.primary_link_up or not context.dataset.is_empty() else ""


def is_of_lost_shard(context: Context) -> bool:
    """Whether the dataset is of a shard that has lost all its slots, with no sign that its keys moved too.

    One sign is a drain record. Redis and Valkey write none, so the other is that our primary, which had all
    our keys, has joined another shard.
    """
    shard_id = context.data_shard
    if not shard_id or shard_id in context.view.drains.shard_ids or context.left_shard_with_primary:
        return False
    return not any(node.owns_slots and node.shard_id == shard_id for node in context.view.nodes.values())


def advance(context: Context) -> None:
    """Relabel the dataset if our shard's ID has changed, and save the former ID. Runs after every event."""
    view = context.view
    shard_id = context.myself.shard_id
    if context.data_shard == shard_id or not context.has_shard_data or not current(context):
        return
    if context.data_shard and context.data_shard not in view.former_shard_ids:
        view.former_shard_ids |= {context.data_shard}
        context.persist(fsync=True)
    context.data_shard = shard_id


def infer_shard_id(context: Context, shard_id: str) -> None:
    """After a sync, take the data's shard ID for that of our primary, if its pings have none.

    How it arises: a node joins our shard and takes over while we are down. It sends a stranger no shard ID,
    so we make one up, and adopt that as its replica.
    Why it matters: if we won an election with that ID, no node of our shard would take us for a successor.
    The former primary would keep its outdated keys, and a repair would bring them back.
    The rule: the ID in its snapshot replaces a made-up one. So does that of our data after a partial resync.
    The ID in its pings still overrides both.
    """
    primary = context.myself.primary
    if shard_id and primary is not None and (primary.has_made_up_shard or not primary.shard_id):
        primary.shard_id = shard_id
        primary.has_made_up_shard = True
        gossip.adopt_shard_id(context)
        context.persist()


def on_copied(context: Context, event: DatasetCopied) -> None:
    """Record which shard's data a full sync has brought.

    We may have chosen another primary since the sync began, so the id is that of its source.
    """
    source = context.view.nodes.get(event.primary or context.myself.id)
    if source is context.myself.primary:
        infer_shard_id(context, event.shard_id)
    context.data_shard = source.shard_id if source is not None else ""
    if not event.is_related and context.view.former_shard_ids:
        context.view.former_shard_ids = frozenset()
        context.persist(fsync=True)
