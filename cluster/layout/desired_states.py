"""Changes and replicates the desired state: the layout, as one versioned value for the whole cluster.

How it arises: each node has `cluster-layout` in its own configuration. Those differ during a rolling restart,
after CONFIG SET, and when a new node starts from an old template.
Why it matters: nodes with different desired states would add and drain the same shard for ever.
The rule: the desired state is a last-writer-wins register. Every node adopts and saves the greatest version
that it sees. Only an operator's *change* writes a new version: CONFIG SET on a member, or a member's restart
with a directive that it has not had before. A restarted member first hears from a quorum, so that its version
is the greatest. A member's first directive is no change: it may date from the cluster's conversion.
"""

from __future__ import annotations

from typing import NamedTuple

from shoal.cluster import exchange
from shoal.cluster.bus.messages import Module
from shoal.cluster.effects import Level
from shoal.cluster.exchange import QUESTION, REPORT, retry_ms
from shoal.cluster.layout import discovery
from shoal.cluster.layout.context import LayoutContext
from shoal.cluster.settings import Layout
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.state.desired_state import MODULE_ID, DesiredState, parse_desired_state
from shoal.cluster.state.markers import Term, parse_id
from shoal.cluster.state.node import Link, Node
from shoal.cluster.state.view import ClusterView

UNKNOWN_NODE = 2
"""A kind of notice besides REPORT and QUESTION: the sender does not know the receiver (see rejoin.py)."""
REJOIN_REQUEST = 3
"""A kind of notice: the sender was forgotten, and asks to be added again."""


class LayoutNotice(NamedTuple):
    """The message in which a member tells another node its desired state."""

    receiver: str
    """The ID of the intended receiver. Another node may have its address by now."""
    desired_state: DesiredState
    shard: str
    """The sender's shard ID."""

    def encode(self) -> bytes:
        return f"{self.receiver} {self.desired_state} {self.shard}".encode()

    @classmethod
    def decode(cls, payload: bytes) -> LayoutNotice:
        """Parse a notice, ignoring fields that later versions may add. Raises ValueError."""
        receiver, desired, shard, *_ = payload.decode("ascii").split()
        return cls(receiver, parse_desired_state(desired), parse_id(shard))


# Changing the desired state


def start(context: LayoutContext) -> None:
    """At startup, find out whether the `cluster-layout` directive has changed since the last start."""
    view = context.view
    layout = context.settings.layout
    if layout is not None and (discovery.is_alone(view) or layout in view.started_with):
        _save_directives(context, (layout,))
    else:
        context.pending_layout = layout


def on_rewritten(context: LayoutContext, layout: Layout) -> None:
    """Remember the layout that CONFIG REWRITE has put into the file, so that a start with it is no change."""
    _save_directives(context, (*context.view.started_with[:1], layout))


def on_set(context: LayoutContext, layout: Layout) -> None:
    """Handle CONFIG SET cluster-layout. It overrides a changed directive that still waits for a quorum."""
    if not discovery.is_alone(context.view):
        _write_next_version(context, layout)


def advance(context: LayoutContext) -> None:
    """Put a changed directive into the desired state when that is possible, or else replicate that state."""
    view = context.view
    layout = context.settings.layout
    pending = context.pending_layout
    if not view.is_self_managing:
        if layout is not None and (pending or context.myself.owns_slots):
            _write_first_version(context, layout)
    elif pending and not view.started_with:
        _clear_pending(context)  # a member's first directive is no change
    elif pending and view.is_majority_where(lambda node: node.is_myself or node.desired_state):
        _write_next_version(context, pending)
    else:
        _announce(context)


def _write_first_version(context: LayoutContext, layout: Layout) -> None:
    """Give a cluster that was created by hand its first desired state, once all slots are assigned.

    Several nodes may do so at once. To agree on the cluster ID, they use the ID of the shard with slot 0.
    """
    view = context.view
    owner = view.slot_owner[0]
    if view.assigned_bits == ALL_SLOTS and owner is not None and owner.shard_id:
        version = Term(0, context.myself.id)
        _adopt(context, DesiredState(version, owner.shard_id, layout, _former_shards(view, layout)))


def _write_next_version(context: LayoutContext, layout: Layout) -> None:
    """Make `layout` the desired state of the whole cluster."""
    view = context.view
    if view.desired_state is None:
        _write_first_version(context, layout)
    if view.desired_state is not None:
        version = Term(view.desired_state.version.number + 1, context.myself.id)
        _adopt(
            context,
            DesiredState(version, view.desired_state.cluster_id, layout, _former_shards(view, layout)),
        )
    _clear_pending(context)


def _clear_pending(context: LayoutContext) -> None:
    """Mark the changed directive as handled, so that another restart with it is no change."""
    if context.pending_layout is not None:
        _save_directives(context, (context.pending_layout,))
        context.pending_layout = None


def _former_shards(view: ClusterView, layout: Layout) -> tuple[str, ...] | None:
    """Return the IDs of the shards from which resharding to `layout` starts, or None if no slot has to move.

    Resharding that is under way goes on, towards the new layout. Setting the current layout again is no
    change, so the shards that an operator has added stay.
    """
    if view.desired_state is not None and (
        view.desired_state.former_shards is not None or view.desired_state.layout == layout
    ):
        return view.desired_state.former_shards
    owners = [node for node in view.nodes.values() if node.owns_slots]
    if len(owners) == layout.shards and view.assigned_bits == ALL_SLOTS:
        return None
    # We lack the shard ID of an owner that has been down since we joined. Its shard then counts as new.
    return tuple(sorted(node.shard_id for node in owners if node.shard_id))


def count_as_new(context: LayoutContext, shard_id: str) -> None:
    """Remove a shard from those that predate the resharding, so that it is drained first or filled up."""
    desired = context.view.desired_state
    if desired is not None and desired.former_shards and shard_id in desired.former_shards:
        rest = tuple(each for each in desired.former_shards if each != shard_id)
        _adopt(context, desired._replace(former_shards=rest))


def finish_resharding(context: LayoutContext) -> None:
    """Record in the desired state that no more slots have to move."""
    if context.view.desired_state is not None:
        _adopt(context, context.view.desired_state._replace(former_shards=None))


def _save_directives(context: LayoutContext, layouts: tuple[Layout, ...]) -> None:
    """Save the values of `cluster-layout` with which a restart is no change."""
    if layouts != context.view.started_with:
        context.view.started_with = layouts
        context.persist(fsync=True)


def _adopt(context: LayoutContext, desired: DesiredState) -> None:
    """Save a newer desired state, and pass it on."""
    view = context.view
    assert view.desired_state is None or desired.rank >= view.desired_state.rank, (
        "a last-writer-wins register never goes back"
    )
    if view.desired_state is None or view.desired_state.layout != desired.layout:
        context.log(Level.NOTICE, f"cluster-layout {desired.layout} is in force.")
    view.desired_state = desired
    context.persist(fsync=True)
    context.changed()
    _announce(context)


# Replicating the desired state


def on_connected(context: LayoutContext, link_id: int) -> None:
    """Send our desired state as the first packet on a new link, so that the peer can check the cluster ID."""
    link = context.view.links.get(link_id)
    if link is not None and link.node is not None:
        link.connected = True
        send(context, link.node.id, link, QUESTION)


def receive(context: LayoutContext, sender: Node, notice: LayoutNotice, kind: int, link: Link) -> None:
    """Adopt a member's desired state if it is newer, and reply if asked, even without `cluster-layout`."""
    sender.desired_state = notice.desired_state
    if context.view.desired_state is None or notice.desired_state.rank > context.view.desired_state.rank:
        _adopt(context, notice.desired_state)
    if kind in (QUESTION, REJOIN_REQUEST):
        send(context, sender.id, link, REPORT)


def _announce(context: LayoutContext) -> None:
    """Send our desired state to the peers that have another one, or may have forgotten us."""
    view = context.view
    assert view.desired_state is not None, "only a self-managing cluster has one to announce"
    kind = REJOIN_REQUEST if context.controller.is_rejoining else QUESTION
    for node in view.others():
        may_have_forgotten_us = node.connection.inbound_link not in view.links
        if node.desired_state != view.desired_state or may_have_forgotten_us:
            notice = LayoutNotice(node.id, view.desired_state, view.myself.shard_id)
            exchange.send_status(context, node, MODULE_ID, notice, kind, every_ms=retry_ms(context))


def send(context: LayoutContext, receiver: str, link: Link | None, kind: int) -> None:
    """Send one notice on this link, if we have a desired state."""
    if context.view.desired_state is not None:
        notice = LayoutNotice(receiver, context.view.desired_state, context.myself.shard_id)
        context.send(link, Module(context.header(), MODULE_ID, kind, notice.encode()))
