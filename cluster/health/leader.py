"""A primary keeps its shard's record true: closed until it is asked to write, and again when it stops.

How it arises: the nodes of a shard stop and start in any order, and roles change in between.
Why it matters: a replica that takes over without the last writes discards them. One that has them all, but
cannot prove it, leaves the shard down.
The rule: a new or restarted leader acknowledges no write until a majority of the voters has saved that the
record is open. So whoever is elected later knows whether there may be writes beyond the record's position.
Why it ends: a leader that reaches no majority does not serve anyway. One that is outranked by an election has
itself re-elected (see failover/reelection.py).

Durable mode has its terms instead, and in a mixed cluster no majority keeps the record. Both leave it open.
"""

from __future__ import annotations

from shoal.cluster.health import records
from shoal.cluster.state import positions
from shoal.cluster.state.context import Context
from shoal.cluster.state.node import Node
from shoal.cluster.state.positions import Order
from shoal.cluster.state.shard_records import Records, ShardRecord, Stage, Tenure
from shoal.cluster.state.stop_records import Restart

RECENT_SEGMENTS = 16
"""Half of what an ancestry keeps. An older position is renewed before a replica can forget its ID."""
UPDATES_PER_TIMEOUT = 2
SLOW_OPENING_MS = 200


def leads(context: Context) -> bool:
    """Whether this node is a primary that has slots, or is getting its first ones and has no successor."""
    view = context.view
    me = context.myself
    if not me.is_primary or me.slot_count:
        return me.is_primary
    if not (view.importing or view.handoffs) or view.keeps_lost_keys:
        return False
    return not (records.has_later_election(view, me) or _has_later_record(context))


def holds_writes(context: Context) -> bool:
    """Whether a write must wait until the record is open."""
    return context.tenure.stage is not Stage.OPEN and leads(context) and not context.is_durable


def is_opening(context: Context) -> bool:
    return context.tenure.stage is Stage.OPENING and leads(context)


def awaited_voters(context: Context) -> list[Node]:
    """Return the voters that keep this leader from opening its record, once that has taken a while."""
    if not is_opening(context) or context.now_ms < context.tenure.published_ms + SLOW_OPENING_MS:
        return []
    voters = filter(context.view.votes, context.view.others())
    return [voter for voter in voters if is_outranked(context) or not _has_confirmed(context, voter)]


def is_outranked(context: Context) -> bool:
    """Whether another node of our shard may have won an election since we took our config epoch."""
    view = context.view
    if not (context.myself.owns_slots and records.has_later_election(view, context.myself)):
        return False
    return not (context.is_durable or records.is_mixed(view))


def possible_winners(context: Context) -> list[Node]:
    """Return the nodes that may have replaced this primary while it was stopped, and have not answered.

    Such a node would have taken over our vote too, so two majorities need not have a node in common.
    """
    if leader := records.awaited_leader(context):
        return [leader]
    if context.startup.restart is not Restart.CLEAN or not is_outranked(context):
        return []
    return [replica for replica in context.myself.replicas if not replica.contact.data_received_ms]


def _has_later_record(context: Context) -> bool:
    """Whether a version with our config epoch would not replace the record that we know."""
    me = context.myself
    record = records.own(context)
    return record is not None and not record.may_be_replaced_by(me.id, me.config_epoch)


def has_outdated_files(context: Context) -> bool:
    """Whether we have started from a clean stop, but the others have a record of ours from a later run."""
    record = records.of_primary(context)
    tenure = context.tenure
    if context.startup.restart is not Restart.CLEAN or tenure.stage is not Stage.CLOSED:
        return False
    return record is not None and not _is_current(context, record)


# The start of a tenure


def begin_new_shard(context: Context) -> None:
    """Let a new or reset node write at once. It knows no voter that it could ask."""
    context.tenure = Tenure(Stage.OPEN)


def begin(context: Context, predecessor: Node, *, has_all_writes: bool) -> None:
    """Take the first position. It is the predecessor's last if we have that, so its copies still cover it.

    After a crash, no other copy is known to be complete. The record then opens at once.
    """
    position = context.dataset.position()
    context.tenure = Tenure(Stage.CLOSED, position, start_offset=position.offset)
    record = records.own(context)
    was_closed = False
    if record is not None and record.leader == predecessor.id:
        was_closed = record.is_closed
        if _is_inheritable(context, record):
            context.tenure.position = record.position
            has_all_writes = True
    if not (has_all_writes and (was_closed or _may_close(context))):
        request_writes(context)


def _may_close(context: Context) -> bool:
    """Whether a majority would save the next opening. A voter that we have not heard may keep no records."""
    view = context.view
    voters = filter(view.votes, view.others())
    return not records.is_mixed(view) and all(voter.runs_shoal for voter in voters)


def _is_inheritable(context: Context, record: ShardRecord) -> bool:
    if not (record.is_closed or record.is_saved):
        return False
    recent = context.dataset.segments()[-RECENT_SEGMENTS:]
    return positions.compare(recent, record.position) is Order.COVERS


# Opening


def request_writes(context: Context) -> None:
    """Start to open the record, because a command may write."""
    if context.tenure.stage is Stage.CLOSED:
        _set_opening(context)


def leave_durable_mode(context: Context) -> None:
    """Have the open record confirmed. Durable mode did not wait for that, so it may be closed elsewhere."""
    if context.tenure.stage is Stage.OPEN and leads(context):
        _set_opening(context)
        context.changed()  # the server then holds the writes


def _set_opening(context: Context) -> None:
    context.tenure.stage = Stage.OPENING
    context.tenure.requested_ms = context.now_ms


def receive_confirmation(context: Context, voter: Node, received: Records) -> None:
    """Count a voter that has saved our latest version. Any election that outranks us came with its reply."""
    if records.own(context) in received:
        context.tenure.confirmed_by.add(voter.id)


def advance(context: Context) -> None:
    """Move the tenure forward, and publish the record if it is outdated. Runs after every event."""
    view = context.view
    if not leads(context):
        return
    if context.tenure.stage is Stage.NEW:
        if context.startup.restart is Restart.UNCLEAN:
            return  # a replica with more data may still take over
        begin(context, context.myself, has_all_writes=context.startup.restart is Restart.CLEAN)
    if view.handoffs or view.migrating or view.importing:
        request_writes(context)  # a migration changes the data without a client's command
    stage = context.tenure.stage
    if stage is not Stage.OPEN and context.is_durable:
        _set_open(context)
    if stage is Stage.OPENING:
        _continue_opening(context)
    elif _must_publish(context):
        _publish(context, is_saved=stage is Stage.CLOSED and context.startup.restart is Restart.CLEAN)


def _continue_opening(context: Context) -> None:
    """Publish the open record under our current epoch, and end the wait once a majority has it."""
    if is_outranked(context):
        return
    record = records.own(context)
    if record is None or record.epoch < context.myself.config_epoch or not _is_current(context, record):
        if _has_later_record(context):
            _set_open(context)  # in a mixed cluster, or beside another owner of slots, only the claims decide
            return
        _publish(context)
    is_confirmed = context.view.is_majority_where(lambda voter: _has_confirmed(context, voter))
    if is_confirmed or not _can_be_voted_out(context):
        _set_open(context)
    else:
        records.announce(context)


def _can_be_voted_out(context: Context) -> bool:
    """Whether the other voters are a majority. If not, any winner gets the record ahead of our own vote."""
    return context.view.is_majority_where(lambda voter: not voter.is_myself)


def _has_confirmed(context: Context, voter: Node) -> bool:
    """Whether a voter counts. One that keeps no records does, as no election then relies on a closed one."""
    if voter.is_myself or voter.is_other_server:
        return True
    return voter.id in context.tenure.confirmed_by and not records.may_have_lost_vote(context.view, voter)


def _set_open(context: Context) -> None:
    context.tenure.stage = Stage.OPEN
    context.changed()  # the server then lets the writes run


# Publishing


def _must_publish(context: Context) -> bool:
    """Whether the record differs from what this tenure has to say. An open one matters only to replicas."""
    record = records.own(context)
    if (record is not None and _is_current(context, record)) or _has_later_record(context):
        return False
    if context.tenure.stage is Stage.CLOSED or (record is not None and (record.is_closed or record.is_saved)):
        return True
    return bool(context.myself.replicas) and not context.is_durable


def _is_current(context: Context, record: ShardRecord) -> bool:
    tenure = context.tenure
    is_closed = tenure.stage is Stage.CLOSED
    has_got_files = record.is_volatile and not context.myself.is_volatile
    if has_got_files or (record.is_saved and not is_closed):
        return False
    return (record.leader, record.position, record.is_closed) == (
        context.myself.id,
        tenure.position,
        is_closed,
    )


def _publish(context: Context, *, is_saved: bool = False) -> None:
    """Save the next version of the record, and send it to all nodes."""
    _store_version(context, is_closed=context.tenure.stage is Stage.CLOSED, is_saved=is_saved)
    records.announce(context)


def _store_version(context: Context, *, is_closed: bool, is_saved: bool, is_last: bool = False) -> None:
    me = context.myself
    tenure = context.tenure
    previous = records.own(context)
    serial = 1 if previous is None else previous.serial + 1
    tenure.position = tenure.position or context.dataset.position()
    tenure.published_ms = context.now_ms
    tenure.confirmed_by.clear()
    facts = is_closed, is_saved, me.is_volatile and (is_closed or is_last)
    records.store(context, ShardRecord(me.shard_id, me.config_epoch, serial, me.id, tenure.position, *facts))


def update_position(context: Context) -> None:
    """Move an open record to our current position. The step publishes it if that is news.

    A manual failover has paused the writes, and its replica would take a new version for their end.
    """
    if context.tenure.stage is Stage.OPEN and leads(context) and not context.manual.active:
        context.tenure.position = context.dataset.position()


def review(context: Context) -> None:
    """Open the record in a mixed cluster, and keep it moving while a replica is absent. Runs periodically.

    From the new version, that replica later learns that its primary went on without it.
    """
    tenure = context.tenure
    if tenure.stage is Stage.CLOSED and leads(context) and records.is_mixed(context.view):
        request_writes(context)
    is_due = context.now_ms >= tenure.published_ms + context.settings.node_timeout_ms // UPDATES_PER_TIMEOUT
    if is_due and any(map(_is_absent, context.myself.replicas)):
        update_position(context)


def _is_absent(replica: Node) -> bool:
    return not replica.data_age.reports_sync or replica.is_failing or replica.connection.is_refused


def stop(context: Context) -> None:
    """Store the last version, closed if possible. The runtime sends it after the last save of nodes.conf."""
    tenure = context.tenure
    tenure.has_ended = True
    if tenure.stage is Stage.NEW or context.is_durable or not leads(context) or _has_later_record(context):
        return
    is_saved = context.view.clean_stop is not None
    record = records.own(context)
    if record is not None and _is_current(context, record) and record.is_saved and is_saved:
        return  # if our whole folder is old, a new version could replace that of a later run
    position = context.dataset.position()
    if tenure.stage is not Stage.CLOSED and position.offset != tenure.start_offset:
        tenure.position = position
    is_closed = tenure.stage is Stage.CLOSED or _may_close(context)
    _store_version(context, is_closed=is_closed, is_saved=is_saved, is_last=True)
