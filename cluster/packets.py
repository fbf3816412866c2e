"""Handle a received packet: identify its sender, pass it to the rules, and reply.

The order matters. The header counts only if the sender is a known node. Gossip about other nodes comes last,
after the sender's own role and slots are updated.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import (
    Fail,
    FailoverAuthAck,
    FailoverAuthRequest,
    Header,
    ManualFailoverStart,
    MessageFlag,
    MessageType,
    Module,
    NodeFlag,
    Ping,
    Publish,
    Update,
)
from shoal.cluster.bus.versions import Version
from shoal.cluster.durable import terms
from shoal.cluster.effects import DeliverPublish, Level
from shoal.cluster.events import MessageReceived
from shoal.cluster.failover import election, manual_failover, volatile_nodes, voting
from shoal.cluster.health import clean_stops, cluster_state, data_age, leader, records, reports
from shoal.cluster.layout import discovery, join, statuses
from shoal.cluster.machine_context import MachineContext
from shoal.cluster.membership import contact, failure_detection, gossip, links, pings, probes, unsupported
from shoal.cluster.replacement import invitations, newcomer, vacancies
from shoal.cluster.sentinel import requested_failover
from shoal.cluster.slot_owners import (
    drain_gossip,
    epochs,
    old_files,
    own_role,
    ownership,
    unannounced_claims,
)
from shoal.cluster.state import (
    desired_state,
    drain_records,
    fencing_table,
    health,
    layout_status,
    shard_records,
    term_state,
    voter_list,
)
from shoal.cluster.state.context import Context, message_type, packet_count
from shoal.cluster.state.health import MessageKind
from shoal.cluster.state.node import Link, Node
from shoal.cluster.voters import absent_owners, compaction, fencing, reconfiguration

MAX_HANDSHAKES = 256
"""Beyond this many, a MEET from an unknown node is ignored. Each handshake holds a socket."""
_OPEN_TO_STRANGERS = (invitations.MODULE_ID, discovery.MODULE_ID, desired_state.MODULE_ID)


def receive(context: MachineContext, event: MessageReceived) -> None:
    """Handle one packet from the cluster bus."""
    message = event.message
    kind = message_type(message)
    if kind is not None:
        context.view.messages_received[kind] += packet_count(message)
    link = _link_of(context, event.link)
    link.has_input = True
    header = message.header
    if header is None:
        _receive_light(context, event, link)
        return
    if header.version is Version.UNSUPPORTED:
        unsupported.refuse(context, header, link, event.peer_ip)
        return
    context.view.unsupported.pop(header.sender, None)
    if isinstance(message, Module) and message.module in _OPEN_TO_STRANGERS:
        _on_introduction(context, event, message, header, link)
        return
    sender = _sender(context, link, header)
    if sender is not None:
        is_heartbeat = isinstance(message, Update) and message.node == sender.id
        precedes_claim = sender.is_replica and header.replica_of is None and not isinstance(message, Ping)
        had_resumed = sender.has_resumed
        _record_sender(context, sender, header, is_partial=is_heartbeat or precedes_claim)
        has_returned = failure_detection.record_return(context, sender, header, had_resumed=had_resumed)
        if has_returned and sender is context.myself.primary:
            election.give_up(context)
    if isinstance(message, Ping):
        _on_ping(context, event, message, link, sender)
    elif sender is not None:
        _on_other(context, event, header, link, sender)
    elif isinstance(message, Module) and message.module == drain_records.MODULE_ID:
        drain_gossip.receive_in_handshake(context, link, message.payload)


def _on_introduction(
    context: MachineContext, event: MessageReceived, message: Module, header: Header, link: Link
) -> None:
    """Handle a hello to a seed, a notice of a cluster's ID and layout, or an invitation to replace a node.

    The two nodes need not know each other, and this link need not be the sender's usual one.
    """
    if message.module == discovery.MODULE_ID:
        join.receive_hello(context, event, message, header, link)
    elif message.module == desired_state.MODULE_ID:
        join.receive_notice(context, event, message, header, link)
    elif message.kind == invitations.INVITATION:
        newcomer.receive_invitation(context, message, header, link, event.peer_ip)
    elif message.kind == invitations.ANSWER:
        vacancies.receive_answer(context, message, header.sender, link)


def _receive_light(context: Context, event: MessageReceived, link: Link) -> None:
    """Handle a packet with a light header. An earlier full packet on the link identifies the sender.

    That packet may have arrived before we knew the sender, because a joining node starts with MEET.
    """
    message = event.message
    sender = link.node or context.view.nodes.get(link.sender_id)
    if isinstance(message, Publish) and sender is not None and not sender.handshake:
        context.emit(DeliverPublish(message.messages, message.sharded))


def _on_other(
    context: MachineContext, event: MessageReceived, header: Header, link: Link, sender: Node
) -> None:
    """Pass any packet but a PING, PONG or MEET from a known node to its rule."""
    match event.message:
        case Module() as module:
            _on_module(context, sender, module, link)
        case Fail(_, node_id):
            failure_detection.receive_fail(context, sender, header, node_id)
        case Publish(_, messages, sharded):
            context.emit(DeliverPublish(messages, sharded))
        case FailoverAuthRequest():
            election.record_rival(context, header)
            voting.grant_or_deny_vote(context, sender, header, link)
        case FailoverAuthAck():
            election.receive_vote(context, sender, header)
        case Update() as update if update.node == context.myself.id:
            old_files.receive_own_update(context, update)
        case Update() as update:
            ownership.receive_update(context, sender, update)
        case ManualFailoverStart(header) if header.message_flags & MessageFlag.FORCE_ACK:
            manual_failover.take_over_if_safe(context, force=False)
        case ManualFailoverStart():
            manual_failover.receive_start(context, sender)


def _on_module(context: MachineContext, sender: Node, message: Module, link: Link) -> None:
    """Pass one of Shoal's own messages to its protocol, and ignore those of other modules."""
    match message.module:
        case term_state.MODULE_ID:
            terms.receive(context, sender, message)
        case voter_list.MODULE_ID:
            reconfiguration.receive(context, sender, message, link)
        case fencing_table.MODULE_ID:
            fencing.receive(context, sender, message, link)
        case compaction.MODULE_ID:
            compaction.receive(sender, message)
        case shard_records.MODULE_ID:
            _on_records(context, sender, message, link)
        case health.MODULE_ID if message.kind == MessageKind.CLAIMS:
            ownership.receive_claims(context, sender, message.payload)
        case health.MODULE_ID if message.kind == MessageKind.UNANNOUNCED_CLAIM:
            unannounced_claims.receive(context, message.payload)
        case health.MODULE_ID if message.kind == MessageKind.SYNC_REFUSED:
            reports.receive_refusal(context, sender)
        case health.MODULE_ID:
            _on_health_message(context, sender, message, link)
        case layout_status.MODULE_ID:
            statuses.receive(context, sender, message, link)
        case drain_records.MODULE_ID:
            drain_gossip.receive(context, message.payload)


def _on_records(context: Context, sender: Node, message: Module, link: Link) -> None:
    """Merge shard records, and act on a new version of our own shard's."""
    previous = records.own(context)
    was_outranked = leader.is_outranked(context)
    received = records.receive(context, message, link)
    if leader.is_outranked(context) and not was_outranked:
        context.election.rival_ms = context.now_ms  # a winner's claim may follow
    if message.kind == shard_records.CONFIRMATION:
        leader.receive_confirmation(context, sender, received)
    record = records.own(context)
    if record is not None and record != previous:
        clean_stops.record_newer_version(context, previous, record)
        if not manual_failover.shows_same_pause(context, sender):
            election.reconsider(context, record)


def _on_health_message(context: MachineContext, sender: Node, message: Module, link: Link) -> None:
    """Handle a health report, or one of the requests for a failover that share its module ID."""
    if message.kind == MessageKind.REPORT:
        reports.receive(context, sender, message.payload, link)
        requested_failover.record_report(context, sender)
        return
    named = context.view.nodes.get(message.payload.decode("latin-1"))
    if named is None:
        return
    if message.kind == MessageKind.QUESTION:
        requested_failover.receive_question(context, sender, named)
    elif message.kind == MessageKind.HAND_OVER:
        requested_failover.hand_over(context, named)
    elif message.kind == MessageKind.TAKE_OVER and named is context.myself.primary:
        manual_failover.take_over_if_safe(context, force=True)


def _on_ping(
    context: MachineContext, event: MessageReceived, message: Ping, link: Link, sender: Node | None
) -> None:
    """Handle PING, PONG and MEET."""
    header = message.header
    if message.kind is MessageType.MEET or sender is not None or not context.myself.ip:
        links.learn_own_ip(context, event.local_ip, is_meet=message.kind is MessageType.MEET)
    if message.kind is MessageType.MEET:
        if sender is None and sum(node.handshake for node in context.view.others()) >= MAX_HANDSHAKES:
            return
        _on_meet(context, header, link, sender, event.peer_ip)
    if message.kind is not MessageType.PONG:
        drain_gossip.send_ahead(context, sender, link)
        records.send_news(context, sender, link)
        context.send(link, gossip.build_ping(context, sender, MessageType.PONG))
    elif link.is_outbound and link.node is not None:
        link.pongs += 1
        # After an empty restart, we wait to be replaced, and send only probes: PINGs under a random ID.
        if context.view.feigns_failure:
            probes.receive_reply(context, link.node, sender, message)
            if sender is not None and header.replica_of is None:  # it may have replaced us
                ownership.receive_role(context, sender, header, None)
                ownership.receive_claim(context, sender, header, link)
            return
        sender = _on_pong(context, link.node, header)
    if sender is None:
        return
    if not link.is_outbound:
        pings.record_inbound(context, sender, link, message.kind)
    if message.kind is MessageType.PING:
        links.learn_address(context, sender, header, link, event.peer_ip)
        links.connect_if_restarted(context, sender)
    # A slot owner that has restarted from an old nodes.conf reports a wrong role or wrong slots.
    if old_files.contradicts_ownership(context, sender, message, link):
        return
    if ownership.predates_promotion(context, sender, header, link):
        return  # its shard id goes with its role: one without the other would move its replicas to that shard
    data_age.receive_header(sender, header)
    cluster_state.record_ping(sender, message, link)
    ownership.receive_role(context, sender, header, message.extensions.shard_id)
    ownership.receive_claim(context, sender, header, link)
    unannounced_claims.receive_ping(context, sender, header, link)
    absent_owners.receive_ping(context, sender, link)
    epochs.resolve_collision(context, sender, header.config_epoch)
    failure_detection.receive_reports(context, sender, message.gossip)
    gossip.receive(context, sender, message)
    pings.send_first_extensions(context, sender)
    own_role.recognize_successor(context, sender, message.extensions.shard_id)
    ownership.inherit_slots(context, sender)
    ownership.leave_shared_shard_id(context, sender, header)
    data_age.learn_catch_up_offset(context, sender, header)
    election.update_rank(context)


def _on_meet(context: Context, header: Header, link: Link, sender: Node | None, peer_ip: str) -> None:
    """Connect back to the address that the sender announces, which may be a host name."""
    if sender is not None:
        links.learn_address(context, sender, header, link, peer_ip)
    elif not links.start_handshake(context, header.ip or peer_ip, header.port, header.bus_port, meet=False):
        context.log(
            Level.WARNING,
            f"Handshake with {peer_ip} dropped: it announces port {header.port} and bus port "
            f"{header.bus_port}. Check port, cluster-announce-port and cluster-announce-bus-port there.",
        )


def _on_pong(context: MachineContext, node: Node, header: Header) -> Node | None:
    """Handle a PONG on our link to `node`. Return the node, or None if a different node replied."""
    if node.handshake:
        if not links.complete_handshake(context, node, header):
            return None
        _record_sender(context, node, header)
    elif node.id != header.sender:
        links.clear_address(context, node, header.sender)
        return None
    contact.record_pong(context, node)
    links.record_pong(context, node)
    failure_detection.receive_pong(context, node)
    return node


def _link_of(context: Context, link_id: int) -> Link:
    """Look up a link. An inbound link is registered with its first message."""
    link = context.view.links.get(link_id)
    if link is None:
        link = Link(link_id, None, context.now_ms, connected=True)
        context.view.links[link_id] = link
    return link


def _sender(context: Context, link: Link, header: Header) -> Node | None:
    """Return the sender if it is a known node, and associate an inbound link with it."""
    if not link.is_outbound:
        link.sender_id = header.sender
    node = context.view.nodes.get(header.sender)
    if node is None or node.handshake or node.is_myself:
        return None
    if not link.is_outbound:
        links.attach_inbound(context, node, link)
    return node


def _record_sender(
    context: MachineContext, sender: Node, header: Header, *, is_partial: bool = False
) -> None:
    """Record what every header shows: that the sender is alive, its epochs, offset and capabilities.

    A *partial* header must not lower a replica's offset, by which elections and an empty primary judge it.
    One is a busy node's heartbeat, an UPDATE about itself with the header of its last tick. Another is that
    of a promoted replica, until a ping has brought its claim.
    """
    contact.record_header(context, sender, header)
    failure_detection.record_cluster_state(context, sender, is_down=not (header.cluster_ok or is_partial))
    if not is_partial or header.replication_offset > sender.replication_offset:
        sender.replication_offset = header.replication_offset
    sender.nofailover = NodeFlag.NOFAILOVER in header.flags
    if not is_partial:
        volatile_nodes.receive_header(context, sender, header)
    epochs.observe_header(context, sender, header)
    manual_failover.receive_offset(context, sender, header)
