"""No order of clean stops and starts lets a replica take over without a write that its primary has saved.

How it arises: a replica lags or is stopped, and its primary takes more writes. Then the primary stops too.
Why it matters: if that replica is elected, the primary returns as its replica and discards those writes.
The rule:
- A primary that stops with its dataset in its files announces its *final offset*. All nodes save it until
  they hear from that primary again. Meanwhile no replica that is behind it may be elected.
- A replica that stops while its primary runs has *left early*. No voter may have heard of the writes that
  followed, so it gets votes only from those that know the final offset.
- A voter that hears from a primary while one of its replicas is absent saves the primary's offset as that
  replica's *missed offset*. Without a final offset, a restarted replica must be beyond it. This covers one
  that saw its primary stop, but missed its next run: a primary serves only after a majority has heard it.
- Offsets must be comparable across these restarts, and an AOF has none. So nodes.conf records the offset of
  a clean stop, and the node continues from there.
Why it ends: the primary returns, or an operator gives up its writes with CLUSTER FAILOVER FORCE. A primary
that returns with other data or none is treated as after a crash.

Durable mode knows exactly who has which write, and needs none of this.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import Header, MessageFlag
from shoal.cluster.health import data_age
from shoal.cluster.state.context import Context
from shoal.cluster.state.node import Link, Node
from shoal.cluster.state.stop_records import CleanStop, Restart

BEHIND = "its master has stopped with writes that it lacks"
LEFT_EARLY = "it stopped before its master, which may have taken more writes"
MISSED = "its master went on without it, and it has not synced since its restart"


# This node's own stop and start


def stop(context: Context) -> None:
    """Record what the next start needs to know. The runtime then saves nodes.conf and exits."""
    if context.is_durable:
        return
    view = context.view
    for replica, primary in _absent_replicas(context):
        if view.has_live_link(primary):
            replica.missed_offset = primary.replication_offset
    view.has_left_early |= _has_running_primary(context)
    may_lack_writes = context.startup.restart is Restart.UNCLEAN
    if context.has_current_files and context.has_shard_data and not may_lack_writes:
        view.clean_stop = CleanStop(context.offset, has_keys=not context.dataset.is_empty())


def _has_running_primary(context: Context) -> bool:
    """Whether this replica is in contact with a primary that has not announced its stop."""
    primary = context.myself.primary
    if primary is None or primary.final_offset is not None:
        return False
    return context.primary_link_up or context.view.has_live_link(primary)


def start(context: Context) -> None:
    """Note how this node has started, and delete the record of its stop, which a crash must not reuse.

    The server has removed the record already if the data files do not match it.
    """
    view = context.view
    if context.myself.owns_slots:
        is_clean = view.clean_stop is not None and not context.is_durable
        context.startup.restart = Restart.CLEAN if is_clean else Restart.UNCLEAN
    if view.clean_stop is not None:
        view.clean_stop = None
        context.persist()


def advance(context: Context) -> None:
    """Forget how this primary has started once it serves, or is replaced. Runs after every event."""
    if context.view.state_ok or context.myself.is_replica:
        context.startup.restart = None


def record_sync(context: Context) -> None:
    """Note that this replica follows its primary's stream again."""
    context.startup.has_synced = True
    _forget_own_absence(context)


def _forget_own_absence(context: Context) -> None:
    if context.view.has_left_early or context.myself.missed_offset is not None:
        context.view.has_left_early = False
        context.myself.missed_offset = None
        context.persist()


# Other nodes


def receive_header(context: Context, sender: Node, header: Header, link: Link) -> None:
    """Record a primary's final offset, or delete it when the primary runs again.

    A packet on an older link may be from before the stop.
    """
    sender.has_resumed = MessageFlag.RESUMED in header.message_flags
    if MessageFlag.STOPPED in header.message_flags:
        sender.final_offset = header.replication_offset
        sender.stopped_ms = context.now_ms
        if sender is context.myself.primary:
            _forget_own_absence(context)  # the final offset now tells exactly
        context.persist()
    elif sender.final_offset is not None and link.created_ms >= sender.stopped_ms:
        if sender is context.myself.primary and is_behind(context):
            context.myself.missed_offset = sender.final_offset  # we still lack those writes until we sync
        sender.final_offset = None
        context.persist()


def record_missed_offsets(context: Context) -> None:
    """Set the missed offset of each absent replica, and delete it for the others. Runs periodically.

    Only a packet that has arrived during the absence counts. When a primary crashes, its replicas are out of
    sync too, but have missed nothing.
    """
    if context.is_durable:
        return
    for node in context.view.others():
        if node.missed_offset is not None and (node.is_primary or not _is_absent(context, node)):
            node.missed_offset = None
            context.persist()
    for replica, primary in _absent_replicas(context):
        if replica.missed_ms and primary.data_received_ms > context.now_ms - replica.missed_ms:
            if replica.missed_offset is None:
                context.persist()
            replica.missed_offset = primary.replication_offset


def _absent_replicas(context: Context) -> list[tuple[Node, Node]]:
    """Return each absent replica with its shard's owner, unless that has stopped.

    The owner need not be the replica's primary, because an absent replica misses failovers.
    """
    view = context.view
    absent = [node for node in view.others() if node.primary is not None and _is_absent(context, node)]
    if not absent:
        return []
    owners = {node.shard_id: node for node in view.others() if node.owns_slots and node.final_offset is None}
    return [(node, owners[node.shard_id]) for node in absent if node.shard_id in owners]


def _is_absent(context: Context, replica: Node) -> bool:
    return not (data_age.is_in_sync(context, replica) and context.view.has_live_link(replica))


# Elections


def is_behind(context: Context) -> bool:
    """Whether our primary has stopped at another offset than ours, and we have not synced since.

    A greater offset is no better. It belongs to a history that the primary has lost in an earlier crash.
    """
    if context.myself.missed_offset is not None:
        return True
    primary = context.myself.primary
    return primary is not None and primary.final_offset not in (None, context.reported_offset)


def checks_to_request(context: Context) -> MessageFlag:
    """Return the flags that ask the voters to check this candidate's offset."""
    flags = MessageFlag.CHECK_OFFSET
    if not context.startup.has_synced:
        flags |= MessageFlag.RESTARTED
    if context.view.has_left_early:
        flags |= MessageFlag.LEFT_EARLY
    return flags


def has_final_offset(primary: Node, header: Header) -> bool:
    """Whether a request for votes proves that its sender has all that the stopped primary has."""
    is_checked = MessageFlag.CHECK_OFFSET in header.message_flags
    return is_checked and header.replication_offset == primary.final_offset


def reason_to_deny(candidate: Node, primary: Node, header: Header) -> str | None:
    """Return the refusal for a candidate that lacks writes of its primary, or may lack some.

    A final offset below the candidate's is obsolete: the primary has run again while we were down.
    """
    flags = header.message_flags
    offset = header.replication_offset
    if MessageFlag.CHECK_OFFSET not in flags or offset == primary.final_offset:
        return None
    if primary.final_offset is not None and offset < primary.final_offset:
        return BEHIND
    if MessageFlag.LEFT_EARLY in flags:
        return LEFT_EARLY
    has_missed = candidate.missed_offset is not None and offset <= candidate.missed_offset
    return MISSED if has_missed and MessageFlag.RESTARTED in flags else None
