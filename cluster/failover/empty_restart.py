"""A primary that restarts empty, or with old data, stands aside, so that a replica can take over.

How it arises: a supervisor restarts a primary that has no persistence, or has lost its disk, within the node
timeout. The primary still owns its slots but has no keys. This may hit most or all primaries at once.
Why it matters: no node detects a failure. The replicas sync from the empty primary and so delete the last
copies of the data.
The rule:
- The primary feigns failure: it serves no keys, refuses PSYNC and answers
  no ping. Its peers fail it over, and the winner's claim makes it a replica.
- A failover needs a majority of the primaries, and those may be feigning too. So it still votes.
  And once a replica reports a greater offset than its own, it sends a FAIL message about
  itself, which needs no majority. It first waits for all replicas to report, so that the best one wins.
- A replica whose primary has sent that FAIL runs for election however old its data is.
- With old data, the feigning begins when a replica's PSYNC shows that it is ahead, and the primary names its
  successor. After a crash without an AOF, the ancestry shows that. With a layout, so does a later stamp,
  whatever the files are (see `stamps.py` in the server).
- The feigning ends when every replica has reported that it has nothing to save.
- A primary that was empty at its clean stop has lost nothing. It feigns failure only if its whole folder is
  old, which a later shard record shows, or the greater offset of a replica that keeps no records.
- A primary whose files show earlier writes has not lost them: it was *emptied*. An older replica would bring
  the deleted keys back. So after a crash it only refuses PSYNC at first, in which each replica shows its
  ancestry. It feigns failure if one is ahead of its files. An offset on the cluster bus may belong to another
  replication ID, so it decides only if no PSYNC comes in time.
Why it ends: if no replica with data has been heard for three node timeouts plus the time for an election, the
primary gives up. It may have been cut off itself, so it refuses PSYNC until it has reached a majority
(`view.refuses_psync`). If a replica with data has turned up by then, it feigns failure again. A replica
that returns later saves its data aside before it syncs (see `last_copy.py` in the server).
A primary with old data could serve, as it would in Redis. Without a layout, it gives up after a node timeout.
With a layout, only `cluster-allow-data-loss` gives up data. Without it, the primary answers pings again, but
serves neither keys nor PSYNC until each replica has reported, is forgotten or has a new node in its place.
It need not wait if its AOF shows that the keys were deleted.

A replica without data files counts as empty once it has exited (see volatile_nodes.py). A proxy in front
of it can refuse too, so the primary then refuses PSYNC until it serves, as if it had given up.

A replica with data that may not run, as with `cluster-replica-no-failover`, keeps the shard down until an
operator decides. Only a PONG clears FAIL, so this also works among Redis and Valkey nodes. The peers may not
know the primary's address, so it also sends them probes, which are PINGs under a random ID.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import Fail, MessageFlag
from shoal.cluster.effects import Level
from shoal.cluster.failover import volatile_nodes
from shoal.cluster.failover.context import FailoverContext, FeignedFailure
from shoal.cluster.health import cluster_state, leader, reports
from shoal.cluster.membership import feigning, links
from shoal.cluster.state.context import Context
from shoal.cluster.state.empty_waits import Wait, WaitsFor
from shoal.cluster.state.health import MessageKind
from shoal.cluster.state.history import SERVES_EMPTY, Kind, Tag
from shoal.cluster.state.node import Node
from shoal.cluster.state.shard_records import Tenure
from shoal.cluster.state.stop_records import Restart

GRACE_TIMEOUTS = 3
QUIET_TIMEOUTS = 2
STAMPS_MS = 1200
"""Within this time, each running replica tries to sync, and so shows its stamp."""
ASK_EVERY_MS = 500
"""A successor's link may break, and its save may outlast `cluster-manual-failover-timeout`."""


def start(context: FailoverContext) -> None:
    """At startup: protect the replicas' data if this primary has no keys."""
    if not _could_wipe_replicas(context):
        return
    if context.startup.restart is Restart.CLEAN:
        context.view.refuses_psync = True  # until the replicas have had the time to report their offsets
    elif context.dataset.has_had_writes():
        context.view.refuses_psync = True
        context.emptied_start_ms = context.now_ms
        context.failed_before_start = frozenset(node.id for node in context.myself.replicas if node.fail)
    else:
        feign_failure_if_empty(context)


def feign_failure_if_empty(context: FailoverContext) -> None:
    """Feign failure if this primary has slots and replicas but no keys."""
    if _could_wipe_replicas(context):
        _start_feigning(context, "owns slots and has replicas, but came back without data")


def _could_wipe_replicas(context: Context) -> bool:
    """Whether this primary has slots and replicas but no keys.

    Durable mode has a stronger rule, for which the node must answer (see terms.py).
    """
    me = context.myself
    return not context.is_durable and me.owns_slots and bool(me.replicas) and context.dataset.is_empty()


def yield_to(context: FailoverContext, node_id: str, stamp: tuple[int, int]) -> None:
    """Feign failure, because a replica has shown newer data than our files have."""
    replica = context.view.nodes.get(node_id)
    if replica not in context.myself.replicas:
        return  # it tries again, and we meet it meanwhile
    if not context.view.feigns_failure:
        has_given_up = bool(context.feigned_failure.since_ms) and _may_serve_old_data(context)
        if has_given_up or replica.nofailover or not context.myself.owns_slots:
            return
        _start_feigning(context, f"came back with older data than {node_id} has")
    context.feigned_failure.newer[node_id] = stamp


def _may_serve_old_data(context: Context) -> bool:
    return not (context.dataset.is_empty() or context.view.is_self_managing)


def _start_feigning(context: FailoverContext, reason: str) -> None:
    """Leave the cluster bus, and begin to wait for a replica to take over."""
    feigning.start(context)
    context.startup.restart = Restart.UNCLEAN
    context.feigned_failure = FeignedFailure(since_ms=context.now_ms)
    text = f"This primary {reason}: staying silent so that a replica that has the data can take over."
    context.log(Level.WARNING, text)


def advance(context: FailoverContext) -> None:
    """Continue to feign failure or, afterwards, decide whether replicas may sync again.

    Runs after every event, before the cluster state is updated.
    """
    if leader.has_outdated_files(context):
        context.startup.restart = Restart.UNCLEAN
        context.tenure = Tenure()
        feign_failure_if_empty(context)
    if context.view.feigns_failure:
        _continue_feigning(context)
    elif not context.view.refuses_psync:
        context.emptied_start_ms = None
    elif _could_serve(context):
        _yield_or_serve(context)


def _yield_or_serve(context: FailoverContext) -> None:
    """Feign failure if a replica has shown newer data. Otherwise accept PSYNC, unless one is awaited."""
    is_in_doubt = _may_have_lost_all_keys(context)
    must_wait = bool(awaited_replicas(context))
    if context.emptied_start_ms is not None:
        is_in_doubt = _is_in_doubt(context)
        must_wait |= is_in_doubt and _awaits_psync(context)
    context.view.refuses_psync = must_wait
    if any(
        node.contact.data_received_ms >= context.feigned_failure.since_ms
        for node in _replicas_with_data(context)
    ):
        feign_failure_if_empty(context)
    elif is_in_doubt and not must_wait:
        context.record_own(Kind.ROLE, SERVES_EMPTY, Tag.SERVES_EMPTY)


def _is_in_doubt(context: FailoverContext) -> bool:
    """Whether an emptied primary cannot rule out that a replica is ahead of it."""
    return _may_unheard_replica_be_ahead(context) or bool(_uncompared_replicas(context))


def _awaits_psync(context: FailoverContext) -> bool:
    """Whether an emptied primary still gives its replicas time to show their ancestry."""
    start_ms = context.emptied_start_ms
    return start_ms is not None and context.now_ms < start_ms + _grace_ms(context)


def _uncompared_replicas(context: FailoverContext) -> list[Node]:
    """Return an emptied primary's replicas that have reported data, but have yet to send PSYNC."""
    if context.emptied_start_ms is None:
        return []
    holders = [node for node in _possible_holders(context) if node.replication_offset > context.offset]
    return [node for node in holders if not context.dataset.has_compared(node.id)]


def _may_unheard_replica_be_ahead(context: FailoverContext) -> bool:
    """Whether an emptied primary has a replica to wait for.

    A snapshot may be of any age. An AOF lacks only its last moments, so a replica that had failed before the
    crash is not awaited.
    """
    unheard = _unheard_replicas(context)
    return any(not (node.id in context.failed_before_start and context.settings.has_aof) for node in unheard)


def _possible_holders(context: FailoverContext) -> list[Node]:
    """Return the replicas that may have data, or come back with it."""
    return [node for node in context.myself.replicas if not volatile_nodes.has_lost_data(context, node)]


def _unheard_replicas(context: FailoverContext) -> list[Node]:
    return [node for node in _possible_holders(context) if not node.contact.data_received_ms]


def _may_have_lost_all_keys(context: Context) -> bool:
    return context.dataset.is_empty() and context.startup.restart is not Restart.CLEAN


def awaited_replicas(context: FailoverContext) -> list[Node]:
    """Return the replicas that may have the last copy, and that a self-managing cluster keeps waiting for.

    One whose hostname or address now belongs to a new node will not return.
    """
    if not _keeps_waiting(context):
        return []
    unheard = _unheard_replicas(context)
    awaited = dict.fromkeys(unheard + _uncompared_replicas(context) + _replicas_with_data(context))
    return [node for node in awaited if not context.view.is_address_reused(node)]


def _keeps_waiting(context: FailoverContext) -> bool:
    """Whether this primary is empty, and its layout forbids it to give up a replica."""
    view = context.view
    settings = context.settings
    is_empty = view.refuses_psync and context.myself.owns_slots and _may_have_lost_all_keys(context)
    if not (is_empty and settings.runs_layout_controller) or settings.allows_data_loss or context.is_durable:
        return False
    return not (settings.has_aof and context.data_shard)  # such an AOF shows that the keys were deleted


def current_wait(context: FailoverContext) -> Wait:
    """Return what this primary waits for. Requires `view.refuses_psync`."""
    holders = _replicas_with_data(context)
    absent = list(dict.fromkeys(_unheard_replicas(context) + _uncompared_replicas(context) + holders))
    if context.view.feigns_failure:
        if any(_is_in_contact(context, node) for node in holders):
            return Wait(WaitsFor.TAKEOVER)
        until_ms = max(context.feigned_failure.since_ms, _last_heard_ms(holders)) + _grace_ms(context)
        if _may_serve_old_data(context):
            until_ms = context.feigned_failure.since_ms + context.settings.node_timeout_ms
    elif context.emptied_start_ms is not None and _awaits_psync(context) and _is_in_doubt(context):
        until_ms = context.emptied_start_ms + _grace_ms(context)
    else:
        until_ms = None
    if awaited := awaited_replicas(context):
        return Wait(WaitsFor.REPLICAS, [node.id for node in awaited])
    if absent and until_ms is not None:
        return Wait(WaitsFor.REPLICAS, [node.id for node in absent], until_ms)
    return Wait(WaitsFor.MAJORITY)


def _is_in_contact(context: Context, replica: Node) -> bool:
    """Whether a replica has a link to us. One that has gone quiet loses it (see `_renew_quiet_links`)."""
    return replica.connection.inbound_link in context.view.links


def _last_heard_ms(holders: list[Node]) -> int:
    """Return when we last heard a replica that can get our vote. One that only answers probes cannot."""
    return max((node.contact.data_received_ms for node in holders if node.connection.inbound_link), default=0)


def _continue_feigning(context: FailoverContext) -> None:
    """Have a replica with data take over, or stop feigning if there is none or it times out."""
    holders = _replicas_with_data(context)
    have_all_reported = not _unheard_replicas(context)
    heard_ms = _last_heard_ms(holders)
    waited_ms = context.now_ms - context.feigned_failure.since_ms
    is_overdue = waited_ms >= _grace_ms(context)
    resumes_with_old_data = _may_serve_old_data(context) and waited_ms >= context.settings.node_timeout_ms
    # No replica runs for election once other shards have all our slots.
    expects_takeover = context.myself.owns_slots and context.now_ms < heard_ms + _grace_ms(context)
    has_nothing_to_save = have_all_reported and not holders
    if has_nothing_to_save and _possible_holders(context) == context.myself.replicas:
        _stop_feigning(context)
    elif has_nothing_to_save or resumes_with_old_data or (is_overdue and not expects_takeover):
        _stop_feigning(context)
        context.view.refuses_psync = True
        context.awaits_majority = True
        context.feigned_failure = FeignedFailure(since_ms=context.now_ms)
    elif context.feigned_failure.newer and not is_overdue:
        _name_successor(context)
    elif holders and (have_all_reported or is_overdue):
        _declare_own_failure(context)
        _renew_quiet_links(context, holders)
        if is_overdue:
            _ask_for_an_operator(context, holders)


def _grace_ms(context: Context) -> int:
    """Return how long to wait for a replica with data."""
    return GRACE_TIMEOUTS * context.settings.node_timeout_ms + context.settings.vote_wait_ms


def _replicas_with_data(context: FailoverContext) -> list[Node]:
    """Return the replicas that have shown newer data than ours."""
    newer = context.feigned_failure.newer
    return [each for each in _possible_holders(context) if each.id in newer or _is_ahead(context, each)]


def _is_ahead(context: FailoverContext, replica: Node) -> bool:
    """Whether a replica has more than we do. An emptied primary restarts at offset 0, so its files decide."""
    if replica.replication_offset <= context.offset:
        return False
    if context.startup.restart is Restart.CLEAN:
        return replica.is_other_server
    if context.emptied_start_ms is None:
        return True
    if _awaits_psync(context) and not context.dataset.has_compared(replica.id):
        return False
    return context.dataset.is_behind(replica.id, replica.replication_offset)


def _could_serve(context: Context) -> bool:
    """Whether we have been in contact with a majority for long enough to have heard of any failover."""
    return not context.awaits_majority and context.now_ms >= cluster_state.writable_at_ms(context)


def _stop_feigning(context: Context) -> None:
    """Rejoin the cluster bus as a primary."""
    feigning.stop(context)
    context.log(Level.NOTICE, "No replica took over: serving again.")
    context.changed(announce=True)
    links.connect_missing(context)


def _declare_own_failure(context: FailoverContext) -> None:
    """Send FAIL once on each link that a known node has opened. Our own links carry only probes."""
    state = context.feigned_failure
    inbound = {link.id: link for link in context.view.links.values() if link.node and not link.is_outbound}
    for link_id, link in inbound.items():
        if link_id not in state.declared_on:
            context.send(link, Fail(context.header(), context.myself.id), even_if_feigning=True)
    state.declared_on = frozenset(inbound)


def _name_successor(context: FailoverContext) -> None:
    """Ask the replica with the latest stamp to take over, once all have had time to show theirs.

    Replicas rank each other by offsets, which a restart makes vague. Only we have seen their stamps, so the
    ranking of successors.py does not apply.
    """
    state = context.feigned_failure
    me = context.myself
    ahead = [node for node in _possible_holders(context) if node.id in state.newer]
    wait_ms = min(STAMPS_MS, context.settings.node_timeout_ms // 2)  # or the usual election comes first
    awaits_stamps = ahead != _possible_holders(context) and context.now_ms < state.since_ms + wait_ms
    if not ahead or awaits_stamps:
        return
    best = max(ahead, key=lambda node: (state.newer[node.id], node.replication_offset))
    link = context.view.links.get(best.connection.inbound_link)
    if link is not None and context.now_ms >= state.ask_at_ms:
        state.ask_at_ms = context.now_ms + ASK_EVERY_MS
        request = reports.message_about(context, MessageKind.TAKE_OVER, me)
        for message in (Fail(context.header(MessageFlag.FORCE_ACK), me.id), request):
            context.send(link, message, even_if_feigning=True)


def _renew_quiet_links(context: Context, replicas: list[Node]) -> None:
    """Close the inbound links of replicas that have gone quiet, so that they reconnect.

    A peer pings again only on a new link. With a longer node timeout than ours, it would seem dead.
    """
    for replica in replicas:
        if (
            context.now_ms - replica.contact.data_received_ms
            > QUIET_TIMEOUTS * context.settings.node_timeout_ms
        ):
            links.close_link(context, replica.connection.inbound_link)


def _ask_for_an_operator(context: FailoverContext, replicas: list[Node]) -> None:
    """Warn once that a replica has data but does not take over."""
    if not context.feigned_failure.has_warned:
        context.feigned_failure.has_warned = True
        best = max(replicas, key=lambda replica: replica.replication_offset)
        context.log(
            Level.WARNING,
            f"Replica {best.id} has data, but has not taken over. This empty primary keeps waiting. "
            "Send CLUSTER FAILOVER FORCE to that replica, or CLUSTER RESET to discard its data.",
        )
