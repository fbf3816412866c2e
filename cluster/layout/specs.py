"""The layout in force: one value for the cluster, however many directives its nodes have.

How it arises: each node has `cluster-layout` in its own configuration. Those differ during a rolling restart,
after CONFIG SET, and when a new node starts from an old template.
Why it matters: nodes that kept different layouts would add and drain the same shard for ever.
The rule: the layout is part of the spec, which has a version. Every node adopts and saves the greatest one
that it sees. Only an operator's *change* writes a new version: CONFIG SET on a member, or a member's restart
with a directive that it has not had before. A restarted member first hears from a majority, so that its
version is the greatest. A member's first directive is no change: it may date from the cluster's conversion.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import Module
from shoal.cluster.effects import Level
from shoal.cluster.layout import discovery
from shoal.cluster.membership import exchange
from shoal.cluster.membership.exchange import QUESTION, REPEAT_MS, REPORT
from shoal.cluster.settings import Layout
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.state.context import Context
from shoal.cluster.state.markers import Term
from shoal.cluster.state.spec import MODULE_ID, RETURNING, Spec, SpecNotice
from shoal.cluster.state.view import ClusterView, Link, Node

# Changing the layout


def start(context: Context) -> None:
    view, layout = context.view, context.settings.layout
    if layout is not None and (discovery.is_alone(view) or layout in view.started_with):
        _remember(context, (layout,))
    else:
        context.discovery.new_directive = layout


def on_rewritten(context: Context, layout: Layout) -> None:
    """CONFIG REWRITE has put the layout in force into the file. To start with that is no change either."""
    _remember(context, (*context.view.started_with[:1], layout))


def on_set(context: Context, layout: Layout) -> None:
    """CONFIG SET. It overrides a new directive that still waits for a majority."""
    if not discovery.is_alone(context.view):
        _put_in_force(context, layout)


def advance(context: Context) -> None:
    """Runs in each sweep."""
    view, layout, new = context.view, context.settings.layout, context.discovery.new_directive
    if view.spec is None:
        if layout is not None and (new or context.myself.owns_slots):
            _write_first(context, layout)
    elif new and not view.started_with:
        _remember_new_directive(context)
    elif new and view.is_majority_where(lambda node: node.is_myself or node.spec):
        _put_in_force(context, new)
    else:
        _ask_all(context)


def _write_first(context: Context, layout: Layout) -> None:
    """For a cluster that was created by hand. Several nodes may write one, so the id is a shard's."""
    view, owner = context.view, context.view.slot_owner[0]
    if view.assigned_bits == ALL_SLOTS and owner is not None and owner.shard_id:
        version = Term(0, context.myself.id)
        _adopt(context, Spec(version, owner.shard_id, layout, _former_shards(view, layout)))


def _put_in_force(context: Context, layout: Layout) -> None:
    view = context.view
    if view.spec is None:
        _write_first(context, layout)
    if view.spec is not None:
        version = Term(view.spec.version.number + 1, context.myself.id)
        _adopt(context, Spec(version, view.spec.cluster_id, layout, _former_shards(view, layout)))
    _remember_new_directive(context)


def _remember_new_directive(context: Context) -> None:
    if context.discovery.new_directive is not None:
        _remember(context, (context.discovery.new_directive,))
        context.discovery.new_directive = None


def _former_shards(view: ClusterView, layout: Layout) -> tuple[str, ...] | None:
    """None if no slot has to move. A change that is under way goes on, towards the new layout.

    To repeat the layout in force is no change, so the shards that an operator has added stay.
    """
    if view.spec is not None and (view.spec.former_shards is not None or view.spec.layout == layout):
        return view.spec.former_shards
    shards = sorted(node.shard_id for node in view.nodes.values() if node.owns_slots and node.shard_id)
    return None if len(shards) == layout.shards and view.assigned_bits == ALL_SLOTS else tuple(shards)


def count_as_new(context: Context, shard_id: str) -> None:
    spec = context.view.spec
    if spec is not None and spec.former_shards and shard_id in spec.former_shards:
        rest = tuple(each for each in spec.former_shards if each != shard_id)
        _adopt(context, spec._replace(former_shards=rest))


def finish_resizing(context: Context) -> None:
    if context.view.spec is not None:
        _adopt(context, context.view.spec._replace(former_shards=None))


def _remember(context: Context, layouts: tuple[Layout, ...]) -> None:
    if layouts != context.view.started_with:
        context.view.started_with = layouts
        context.persist(fsync=True)


def _adopt(context: Context, spec: Spec) -> None:
    view = context.view
    if view.spec is None or view.spec.layout != spec.layout:
        context.log(Level.NOTICE, f"cluster-layout {spec.layout} is in force.")
    view.spec = spec
    context.persist(fsync=True)
    context.changed()
    _ask_all(context)


# Spreading it


def on_connected(context: Context, link_id: int) -> None:
    link = context.view.links.get(link_id)
    if link is not None and link.node is not None:
        link.connected = True
        send(context, link.node.id, link, QUESTION)


def receive(context: Context, sender: Node, notice: SpecNotice, kind: int, link: Link) -> None:
    """A node without the directive adopts and answers too."""
    sender.spec = spec = notice.spec
    sender.knows_record, sender.record = bool(notice.shard), sender.record if notice.shard else None
    if context.view.spec is None or spec.rank > context.view.spec.rank:
        _adopt(context, spec)
    if kind in (QUESTION, RETURNING):
        send(context, sender.id, link, REPORT)


def _ask_all(context: Context) -> None:
    """Also the nodes that open no link to us, because they may have forgotten us."""
    view, kind = context.view, RETURNING if context.controller.is_returning else QUESTION
    for node in view.others():
        if view.spec is not None and (node.spec != view.spec or node.inbound_link not in view.links):
            notice = SpecNotice(node.id, view.spec, view.myself.shard_id)
            exchange.tell(context, node, MODULE_ID, notice, kind, every_ms=REPEAT_MS)


def send(context: Context, receiver: str, link: Link | None, kind: int) -> None:
    if context.view.spec is not None:
        notice = SpecNotice(receiver, context.view.spec, context.myself.shard_id)
        context.send(link, Module(context.header(), MODULE_ID, kind, notice.encode()))
