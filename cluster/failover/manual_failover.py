"""CLUSTER FAILOVER: a replica and its primary swap roles without losing a write.

The replica asks its primary to pause writes (MFSTART), and the primary announces its final offset. Once the
replica reaches that offset, it requests votes without delay. The FORCE_ACK flag lets voters grant them
although the primary has not failed. FORCE skips the exchange with the primary, and TAKEOVER also skips the
election.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import Header, ManualFailoverStart, MessageFlag
from shoal.cluster.effects import Level, PauseWrites
from shoal.cluster.failover.context import FailoverContext
from shoal.cluster.health import copy_status, reports
from shoal.cluster.health.copy_status import Takeover
from shoal.cluster.membership import pings
from shoal.cluster.state.context import Context, Election, ManualFailover, name_of
from shoal.cluster.state.health import Health, MessageKind
from shoal.cluster.state.history import Kind
from shoal.cluster.state.node import Node

_FAULTS = {Health.STUCK: "is stuck in a script", Health.CUT_OFF: "is cut off on the client ports"}


def request(context: Context, *, force: bool) -> None:
    """On the replica: start a manual failover, replacing any that is in progress."""
    context.end_manual_failover()
    context.manual = ManualFailover(
        until_ms=context.now_ms + context.settings.manual_failover_timeout_ms, can_start=force
    )
    primary = context.myself.primary
    if force or primary is None:
        context.log(Level.WARNING, "Forced failover user request accepted.")
        context.record_own(Kind.ELECTION, "received CLUSTER FAILOVER FORCE")
        return
    context.log(Level.WARNING, "Manual failover user request accepted.")
    context.record_own(Kind.ELECTION, "received CLUSTER FAILOVER")
    context.send(primary.link, ManualFailoverStart(context.header()))


def ask_to_take_over(context: FailoverContext, replica: Node) -> None:
    """Ask a replica to start a manual failover.

    The replica gets MFSTART with FORCE_ACK, which no other server sends.
    """
    if replica.is_myself:
        take_over_if_safe(context, force=False)
    else:
        context.send(replica.link, ManualFailoverStart(context.header(MessageFlag.FORCE_ACK)))


def ask_to_force(context: Context, replica: Node, primary: Node) -> None:
    """Ask a replica to replace `primary` without catching up first."""
    context.send(replica.link, reports.message_about(context, MessageKind.TAKE_OVER, primary))


def take_over_if_safe(context: FailoverContext, *, force: bool) -> None:
    """Start the manual failover that another node asks for, unless that could lose writes.

    A forced one needs durable mode, or a primary that has declared itself failed after losing its data.
    One that is under way may also be forced, if its paused primary is cut off and we have all its writes.
    """
    if context.myself.primary is None:
        return
    if context.manual.active:  # several nodes were asked, or our paused primary has nothing to send
        if force and context.manual.primary_offset is not None and _needs_no_link(context):
            _start(context)
        return
    is_durable = context.durable_state is not None and context.durable_state.marker is not None
    may_force = is_durable or context.myself.primary.failure.is_self_declared
    is_excluded = context.lacks_durable_directive or context.myself.nofailover
    may_lead = copy_status.may_lead(context, Takeover.MANUAL) and not is_excluded
    loses_no_write = may_force if force else (context.primary_link_up or _needs_no_link(context))
    if may_lead and loses_no_write:
        _record_fault(context, context.myself.primary)
        request(context, force=force)
    else:
        context.log(Level.WARNING, "This node is not ready to take over, as another node asks.")


def _needs_no_link(context: FailoverContext) -> bool:
    """Whether our primary is cut off, and we have followed it as far as it has ever announced.

    A cut-off primary answers on the bus, but cannot work with its peers on the client ports. So waiting for a
    replication link would block the failover.
    """
    is_cut_off = reports.health_of(context, context.myself.shard_primary) is Health.CUT_OFF
    is_current = context.primary_last_seen_ms is not None and context.offset >= context.announced_offset
    return is_cut_off and is_current and not context.is_durable and not copy_status.needs_check(context)


def _record_fault(context: Context, primary: Node) -> None:
    """Log the fault for which we replace our primary, if it has reported one.

    The primary's own history is lost if it exits.
    """
    if (health := reports.health_of(context, primary)).is_broken:
        fault = _FAULTS.get(health, "cannot write to its disk")
        context.log(Level.WARNING, f"Taking over from {name_of(primary)}, which {fault}.")
        context.record_own(Kind.ROLE, f"is taking over from {primary.id}, which {fault}")


def receive_start(context: Context, sender: Node) -> None:
    """On the primary: pause writes for well beyond the replica's deadline.

    The offset is announced only after `WritesPaused`. Until then commands may still advance it, and a replica
    that took over at the earlier offset would lose them. For the same reason, a second request extends the
    pause without a break.
    """
    if sender.primary is not context.myself:
        return
    if context.health is Health.IN_SCRIPT:
        context.log(Level.WARNING, f"Ignoring the manual failover of {name_of(sender)}: a script is running.")
        return
    timeout = context.settings.manual_failover_timeout_ms
    context.manual = ManualFailover(until_ms=context.now_ms + timeout, replica=sender)
    context.log(Level.WARNING, f"Manual failover requested by replica {name_of(sender)}.")
    _request_pause(context)


def _request_pause(context: Context) -> None:
    margin_ms = max(context.settings.manual_failover_timeout_ms, context.settings.node_timeout_ms)
    context.emit(PauseWrites(context.manual.until_ms + margin_ms))


def on_writes_paused(context: Context) -> None:
    """On the primary: writes are paused, so our offset is final."""
    if context.manual.replica is not None:
        context.manual.offset_is_final = True
        announce(context)


def on_progress(context: Context) -> None:
    """On the replica: start the election if our offset has caught up."""
    if context.manual.active:
        _start_when_caught_up(context)


def announce(context: Context) -> None:
    """On the primary: send the final offset to the replica. Repeated in every tick.

    There is none while a MIGRATE is half done on either side, so we ask the server again.
    """
    if context.manual.replica is None or context.manual.is_overdue:
        return
    if context.manual.offset_is_final:
        pings.send_ping(context, context.manual.replica)
    else:
        _request_pause(context)


def receive_offset(context: FailoverContext, sender: Node, header: Header) -> None:
    """On the replica: record the primary's greatest offset, and the first one of its pause."""
    manual = context.manual
    if sender is context.myself.primary:
        context.announced_offset = max(context.announced_offset, header.replication_offset)
    if not manual.active or manual.replica is not None or sender is not context.myself.primary:
        return
    if manual.primary_offset is None and header.message_flags & MessageFlag.PAUSED:
        manual.primary_offset = header.replication_offset
        context.log(
            Level.WARNING,
            f"Received replication offset for paused master manual failover: {manual.primary_offset}",
        )
        _start_when_caught_up(context)


def shows_same_pause(context: Context, sender: Node) -> bool:
    """On the replica: whether the last packet shows our primary still paused at the offset that we know.

    A shard record in such a packet is from before the pause, even if it is new to us.
    """
    header = sender.contact.header
    if header is None or sender is not context.myself.primary:
        return False
    is_paused = MessageFlag.PAUSED in header.message_flags
    return is_paused and header.replication_offset == context.manual.primary_offset


def _start_when_caught_up(context: Context) -> None:
    if context.manual.primary_offset == context.offset:
        _start(context)


def _start(context: Context) -> None:
    """On the replica: let the election start without delay."""
    if context.manual.can_start:
        return
    context.manual.can_start = True
    context.election = Election()
    context.log(Level.WARNING, "All master replication stream processed, manual failover can start.")


def expire(context: Context) -> None:
    """Abort a manual failover that has passed its deadline.

    How it arises: the replica wins in time, but it stalls, or its announcement is late.
    Why it matters: a primary that resumed at the deadline would accept writes, and then discard them.
    The rule: it first pings the replica, whose own deadline has passed too. The reply shows who has won.
    It asks the other replicas as well, because this request may have replaced an earlier one. Durable mode
    needs no such check, because the old primary could confirm no write.
    Why it ends: the primary waits for one node timeout at most, and not for a replica that has exited.
    """
    manual = context.manual
    if not manual.active or (context.now_ms < manual.until_ms and not manual.is_overdue):
        return
    if manual.replica is not None and not context.is_durable:
        replicas = context.myself.replicas
        if not manual.is_overdue:
            manual.is_overdue = True
            manual.until_ms += context.settings.node_timeout_ms
            for replica in replicas:
                pings.send_ping(context, replica)
        if context.now_ms < manual.until_ms and any(_owes_reply(context, replica) for replica in replicas):
            return
    context.log(Level.WARNING, "Manual failover timed out.")
    context.record_own(Kind.NO_ELECTION, "timed out in a manual failover")
    context.end_manual_failover()


def _owes_reply(context: Context, node: Node) -> bool:
    """Whether a node has yet to answer one of our pings, or has exited with packets still on their way."""
    if node.is_failing:
        return False
    if node.connection.is_refused:
        return context.view.has_live_link(node)
    return node.link is None or not 0 < node.link.pings <= node.link.pongs
