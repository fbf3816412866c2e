"""Empty nodes found one cluster, and not two.

How it arises: identical nodes start at about the same time. Each sees another part of the rest, and any of
them may stop, or lose its files, at any moment.
Why it matters: two clusters behind one name both accept writes, and can never be merged. A majority does not
prevent that, because no one knows how many nodes there are.
The rule:
- The *candidates* are all nodes that the seeds lead to, those that their seeds lead to, and so on. All
  must answer, and all must be empty. One silent address may be a member that is only cut off.
- The node with the smallest id proposes a plan, under a new ballot. Each node saves it as a promise, unless
  it has promised a greater ballot. When all candidates have promised, the proposer saves the plan too.
- A node that sees this carries the plan out, if that is still its latest promise. It saves the whole cluster
  at once. The others, and the proposer, do so when they meet a node that has.
- A new plan also needs a promise from each node that could have been the first to carry out an earlier one.
Why it holds: if two plans share a candidate, it shows the earlier plan to the later proposer. A node that
has carried it out is not empty, so the later plan fails. A node that promises the later one will not begin.
Why it ends: the proposer is never the first, so the rest can start again without it. A plan that one of its
nodes does not hold was never complete, so they can also start again without any other node.

docs/internals/layout.md has the limits of this argument.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from shoal.cluster.layout import discovery, initial_topology
from shoal.cluster.settings import Layout, Seed
from shoal.cluster.state.bootstrap_plans import BootstrapPlan, Promises
from shoal.cluster.state.context import Context
from shoal.cluster.state.markers import Term
from shoal.cluster.state.seeking import Peer, Phase

SETTLE_MS = 1500
"""How long the candidates must stay the same. Members, and nodes that start late, have time to call."""

Candidates = dict[str, Peer]
"""The nodes that answer, and this one, by id."""


# Promising


def receive(context: Context, peer: Peer) -> None:
    """An empty node sees another one's hello."""
    ours, theirs, proposal = context.view.promises, peer.hello.promises, peer.hello.proposal
    if proposal is not None and proposal.ballot > ours.ballot:
        kept = (plan for plan in ours.plans if plan.proposer != proposal.proposer or plan in theirs.plans)
        _promise(context, Promises(proposal.ballot, (*kept, proposal)))
    elif (plan := _latest(ours)) and plan.proposer == peer.endpoint.id and plan in theirs.plans:
        _start(context, plan)


def _promise(context: Context, promises: Promises) -> None:
    context.view.promises, context.discovery.proposal = promises, None
    context.persist(fsync=True)


def _latest(promises: Promises) -> BootstrapPlan | None:
    return next((plan for plan in promises.plans if plan.ballot == promises.ballot), None)


def _start(context: Context, plan: BootstrapPlan) -> None:
    if any(seat.id == context.myself.id for seat in plan.starters):
        initial_topology.install(context, plan)


def follow(context: Context, cluster_id: str) -> bool:
    """A cluster with this id exists. Take our seat in it, and return whether we had one."""
    for plan in context.view.promises.plans:
        if plan.cluster_id == cluster_id and context.myself.id in plan.ids:
            initial_topology.install(context, plan)
            return True
    return False


# Proposing


def advance(context: Context) -> set[Seed]:
    """Runs in each sweep of an empty node. Returns the addresses to call.

    A node that leaves the founding to one with a smaller id calls only that one, and so stays a candidate.
    """
    state, me, peers = context.discovery, context.myself, discovery.peers(context)
    own = Peer(discovery.endpoint_of(context.header(), me.ip), discovery.own_hello(context))
    candidates = {peer.endpoint.id: peer for peer in (*peers.values(), own)}
    expected = set(discovery.addresses(context)).union(
        *(p.hello.addresses or () for p in candidates.values())
    )
    leader = candidates[min(key for key, peer in candidates.items() if peer.hello.phase is Phase.EMPTY)]
    if leader is own:
        state.obstacle = next(_obstacles(context, candidates, expected), "")
    else:
        state.obstacle = leader.hello.note
    if leader is own and not state.obstacle and context.settings.layout is not None:
        _lead(context, candidates, context.settings.layout)
    else:
        state.candidates, state.proposal = frozenset(), None
    latest = _latest(own.hello.promises)
    must_tell = latest is not None and latest.proposer == me.id
    if leader is not own and not must_tell and all(p.hello.spec is None for p in candidates.values()):
        return {min(address for address, peer in peers.items() if peer is leader)}
    planned = {seat.address for plan in _open_plans(candidates) for seat in plan.nodes if seat.ip}
    return expected | peers.keys() | planned


def _lead(context: Context, candidates: Candidates, layout: Layout) -> None:
    state, promises, plan = context.discovery, context.view.promises, context.discovery.proposal
    greatest = max(peer.hello.promises.ballot for peer in candidates.values())
    if candidates.keys() != state.candidates or (plan is not None and greatest > plan.ballot):
        state.candidates, state.changed_ms, state.proposal = frozenset(candidates), context.now_ms, None
    elif plan is None and context.now_ms >= state.changed_ms + SETTLE_MS:
        ballot = Term(greatest.number + 1, context.myself.id)
        _promise(context, Promises(ballot, promises.plans))
        state.proposal = BootstrapPlan(
            ballot, context.random_id(), layout, initial_topology.arrange(_able(candidates), layout)
        )
    elif plan is not None and all(peer.hello.promises.ballot == plan.ballot for peer in candidates.values()):
        _promise(context, Promises(plan.ballot, (*promises.plans, plan)))
        state.changed_ms = context.now_ms
        _start(context, plan)


def _obstacles(context: Context, candidates: Candidates, expected: Collection[Seed]) -> Iterator[str]:
    """Why these nodes cannot found a cluster. Checked again with the hellos that carry the promises."""
    layout = context.settings.layout
    for name in discovery.unresolved(context):
        yield f"the seed {name} does not resolve"
    for seat, hello in candidates.values():
        node = f"the node at {seat.ip} port {seat.port}"
        if hello.phase is not Phase.EMPTY:
            yield f"{node} is not a new node, because {hello.note or 'it belongs to a cluster'}"
        elif hello.layout is None or hello.layout != layout:
            yield f"{node} does not have the same cluster-layout" if layout else "cluster-layout is not set"
        elif hello.addresses is None:
            yield f"a seed does not resolve on {node}"
    yield from _unreachable_addresses(context, expected)
    if layout is not None and (count := len(_able(candidates))) < layout.nodes:
        yield f"cluster-layout {layout} needs {layout.nodes} nodes, and the seeds lead to {count}"
    answering = discovery.peers(context)
    for plan in _open_plans(candidates):
        for seat in plan.starters:  # another id at its address shows that it has lost its files
            if seat.id not in candidates and seat.address not in answering:
                yield f"node {seat.id} at {seat.ip} port {seat.port} is gone, and may have founded a cluster"


def _unreachable_addresses(context: Context, expected: Collection[Seed]) -> Iterator[str]:
    for address in sorted(expected):
        call = context.discovery.calls.get(address)
        if call is None or call.peer is None:
            cause = f" ({call.error})" if call is not None and call.error else ""
            yield f"there is no answer from {address.host} on bus port {address.bus_port}{cause}"


def _able(candidates: Candidates) -> list[Peer]:
    return [peer for peer in candidates.values() if not peer.hello.is_witness]


def _open_plans(candidates: Candidates) -> list[BootstrapPlan]:
    """The promised plans that may have been carried out: none of their nodes that answer lacks them."""
    held = {key: {plan.ballot for plan in peer.hello.promises.plans} for key, peer in candidates.items()}
    plans = {plan.ballot: plan for peer in candidates.values() for plan in peer.hello.promises.plans}
    return [
        plan
        for ballot, plan in plans.items()
        if all(ballot in held[node_id] for node_id in held.keys() & {plan.proposer, *plan.ids})
    ]
