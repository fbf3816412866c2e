"""A primary invites the node that has taken a lost node's address. newcomer.py has that node's side.

How it arises: a node loses its disk, and starts again with a new id and no peers. Its supervisor gives it the
same address, or the same hostname.
Why it matters: it knows no one, and its peers wait for an id that is gone. The shard stays one node short
until an operator notices. But an address proves nothing: any server may have it by now.
The rule: a node counts as lost here if it is failing, has no slots, and another id answers at its address.
The primary of its shard sends invitations there, on a link that carries nothing else. It sends no MEET, so a
node that refuses is no member: it has no vote, and gets no message of a client. A lost primary still has its
slots until the shard has failed over, so no one is invited before that.
Why it ends: the invitations stop when the lost node is forgotten, or answers at some address. Until then they
are repeated, because an operator may remove the reason for a refusal.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import Module
from shoal.cluster.effects import Level
from shoal.cluster.membership import forgetting, links
from shoal.cluster.replacement.context import ReplacementContext, Vacancy
from shoal.cluster.replacement.invitations import INVITATION, MODULE_ID, Invitation, Membership
from shoal.cluster.state.context import Context
from shoal.cluster.state.former_addresses import FormerAddress
from shoal.cluster.state.history import Kind
from shoal.cluster.state.node import Link, Node
from shoal.cluster.state.shards import Shard

REPEAT_MS = 200
MAX_REASON_BYTES = 400
NO_ANSWER = "it ignores invitations, as Redis and Valkey do"


def advance(context: ReplacementContext) -> None:
    """Invite the occupants of lost nodes' addresses, and drop obsolete invitations. Runs periodically."""
    view = context.view
    for node_id, vacancy in list(context.vacancies.items()):
        node = view.nodes.get(node_id)
        if node is None or not node.is_failing:
            links.close_link(context, context.vacancies.pop(node_id).link)
        elif node.connection.former_address != vacancy.address or not _is_our_vacancy(context, node):
            links.close_link(context, vacancy.link)
    for node in view.others():
        if node.connection.former_address is not None and _is_our_vacancy(context, node):
            vacancy = context.vacancies.setdefault(node.id, Vacancy())
            _invite(context, node, node.connection.former_address, vacancy)


def _is_our_vacancy(context: Context, node: Node) -> bool:
    """Whether `node` needs a replacement, and this primary is the one to invite it.

    A witness is in no shard, so the working primary with the smallest id stands in.
    """
    view = context.view
    me = context.myself
    if not _is_replaceable(node) or not me.owns_slots or view.refuses_psync:
        return False
    owner = Shard.of(view, node).owner
    if owner is None:
        return not any(each.owns_slots and not each.is_failing and each.id < me.id for each in view.others())
    return owner is me


def _is_replaceable(node: Node) -> bool:
    """Whether the node is failing, and no failover has yet to take its slots."""
    return node.is_failing and not node.slot_count


def _invite(context: Context, lost: Node, address: FormerAddress, vacancy: Vacancy) -> None:
    """Keep a link to the lost node's address open, and repeat the invitation on it."""
    link = context.view.links.get(vacancy.link)
    if link is None:
        vacancy.link = links.dial(context, lost.id, address.ip, address.bus_port).id
        vacancy.address = address
        vacancy.heard_ms = context.now_ms
    elif context.now_ms - vacancy.heard_ms > links.handshake_timeout_ms(context):
        if link.connected and not link.has_input:
            _log_refusal(context, lost, vacancy, NO_ANSWER)
        links.close_link(context, vacancy.link)
    elif link.connected and context.now_ms >= vacancy.sent_ms + REPEAT_MS:
        vacancy.sent_ms = context.now_ms
        payload = _invitation(context, lost, vacancy).encode()
        context.send(link, Module(context.header(), MODULE_ID, INVITATION, payload))


def _invitation(context: Context, lost: Node, vacancy: Vacancy) -> Invitation:
    """Build the invitation. It also names earlier nodes that were lost at the same address."""
    view = context.view
    settings = context.settings
    occupant = vacancy.occupant or lost.connection.taken_by or ""
    if occupant in view.nodes:
        membership = Membership.JOINED if occupant == lost.connection.taken_by else Membership.MOVED
    elif occupant == vacancy.removed or forgetting.is_forgotten(context, occupant):
        membership = Membership.REMOVED
        vacancy.removed = occupant
    else:
        membership = Membership.STRANGER
    earlier = (
        node
        for node in view.others()
        if _is_replaceable(node) and _stable_address(node) == _stable_address(lost)
    )
    return Invitation(
        occupant,
        membership,
        frozenset({lost.id, *(node.id for node in earlier if node.id != occupant)}),
        lost.hostname,
        context.myself.shard_id,
        Shard.of(view, lost).owner is not None,
        settings.sentinel_name,
        settings.databases,
        settings.durable_replicas,
        settings.replicas_vote,
        settings.tls_replication,
    )


def _stable_address(node: Node) -> tuple[str, int]:
    """Return the hostname or IP address, and the bus port, that a replacement would inherit."""
    address = node.connection.former_address or node
    return node.hostname or address.ip, address.bus_port


def receive_answer(context: ReplacementContext, message: Module, sender_id: str, link: Link) -> None:
    """Record which node has answered an invitation, and log its refusal, if any."""
    for node_id, vacancy in context.vacancies.items():
        if vacancy.link == link.id and (lost := context.view.nodes.get(node_id)) is not None:
            vacancy.heard_ms = context.now_ms
            vacancy.occupant = sender_id
            if sender_id not in context.view.nodes:
                links.record_occupant(lost, sender_id)
            reason = message.payload[:MAX_REASON_BYTES].decode("ascii", "replace")
            if reason and reason.isprintable():
                _log_refusal(context, lost, vacancy, reason)


def _log_refusal(context: Context, lost: Node, vacancy: Vacancy, reason: str) -> None:
    if reason != vacancy.logged and (address := vacancy.address) is not None:
        vacancy.logged = reason
        text = (
            f"the node at {address.ip}:{address.tcp_port or address.tls_port} in place of {lost.id}: {reason}"
        )
        context.log(Level.WARNING, f"Cannot take {text}.")
        context.record_own(Kind.MEMBER, f"cannot take {text}")
