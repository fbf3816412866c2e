"""The nodes agree on who votes, so that any two majorities overlap.

How it arises: in a cluster of one or two shards, all nodes vote. Nodes join and leave, and the others learn
of that at different times.
Why it matters: a majority in one view need not overlap with a majority in another. A replica could be elected
while its primary still reaches a majority of its own, and serves on.
The rule: the voters are a list with a version, and every node saves the newest one that it hears of. To
change it, a primary takes a ballot and has a majority confirm each step: the ballot, the unchanged list under
that ballot, the old and the new group together, and then the new group alone.
Why it ends: one primary is in charge, and a rival waits before it takes a ballot of its own.

docs/internals/voters.md has the whole argument.
"""

from __future__ import annotations

from collections.abc import Callable
from collections.abc import Set as AbstractSet
from math import inf

from shoal.cluster.bus.messages import Module
from shoal.cluster.effects import Level
from shoal.cluster.membership import exchange
from shoal.cluster.membership.exchange import QUESTION, REPEAT_MS, REPORT
from shoal.cluster.state.context import Context, Election, Reconfiguration
from shoal.cluster.state.history import Kind
from shoal.cluster.state.markers import NO_TERM
from shoal.cluster.state.view import Link, Node
from shoal.cluster.state.voter_list import FIRST_LIST, MODULE_ID, Ballot, Group, VoterList, VoterStatus
from shoal.cluster.voters import selection

BACKOFF_MS = 500
"""A primary lets a rival's ballot work for at least this long."""


def receive(context: Context, sender: Node, message: Module, arrived_on: Link) -> None:
    """Adopt a newer ballot or list. A node without the directive does so too, and answers questions."""
    try:
        status = VoterStatus.decode(message.payload)
    except ValueError:
        return
    view = context.view
    sender.voter_status, sender.wants_no_data = status, status.is_witness
    _merge(context, max(status.ballot, status.voters.ballot), status.voters)
    if message.kind == QUESTION and not view.awaiting_failover:
        exchange.tell(context, sender, MODULE_ID, _status(context), every_ms=0)
    elif message.kind == QUESTION and status.voters.version < view.voters.version:
        # A silent primary's own links carry only probes. Its replica needs the list to get its vote.
        context.send(arrived_on, _message(context, REPORT), despite_silence=True)
    advance(context)


def advance(context: Context) -> None:
    """Change the list if that is our job, and tell the others. Runs in each sweep and after each status."""
    if not context.takes_part_in_voting or context.view.awaiting_failover:
        return
    if selection.is_coordinator(context):
        while _take_step(context, selection.wanted_group(context)):
            pass
    _announce(context)


def introduce_candidate(context: Context) -> None:
    """Send our list just before a request for votes, on the same links."""
    if context.view.voters != FIRST_LIST:
        context.broadcast(_message(context, QUESTION))


def has_older_list(context: Context, candidate: Node) -> bool:
    """Whether a candidate counts its votes by an outdated list. Redis and Valkey count the primaries."""
    ours, status = context.view.voters, candidate.voter_status
    if status is None or status.voters == FIRST_LIST:
        return not ours.is_primaries
    return status.voters.version < ours.version


def reset(context: Context) -> None:
    """CLUSTER RESET: the list belongs to the cluster that we leave."""
    view = context.view
    view.voters, view.ballot, view.forgotten_voters = FIRST_LIST, NO_TERM, frozenset()
    context.voter_change = Reconfiguration()


# Changing the list


def _take_step(context: Context, wanted: Group) -> bool:
    """Returns whether there was a step to take."""

    def is_confirmed(holding: VoterList | None) -> bool:
        return _has_quorum(context, _supporters(context, holding))

    view = context.view
    if step := next_step(context, context.voter_change, view.ballot, view.voters, wanted, is_confirmed):
        _merge(context, *step)
    return step is not None


def next_step(
    context: Context,
    change: Reconfiguration,
    ballot: Ballot,
    voters: VoterList,
    wanted: Group,
    is_confirmed: Callable[[VoterList | None], bool],
) -> tuple[Ballot, VoterList] | None:
    """The next ballot and list. `is_confirmed` says whether a majority has this ballot and a given list."""
    if voters.groups == (wanted,):
        return None
    if ballot != change.own_ballot:
        if context.now_ms < change.next_ballot_ms:
            return None
        change.own_ballot = Ballot(ballot.number + 1, context.myself.id)
        return change.own_ballot, voters
    if voters.ballot != ballot:
        return (ballot, VoterList(ballot, 0, voters.groups)) if is_confirmed(None) else None
    following = VoterList(ballot, voters.step + 1, _next_groups(voters, wanted))
    return (ballot, following) if is_confirmed(voters) else None


def _next_groups(voters: VoterList, wanted: Group) -> tuple[Group, ...]:
    """A change that has begun is completed, even if we want another group by now."""
    return (*voters.groups, wanted) if len(voters.groups) == 1 else voters.groups[1:]


def _supporters(context: Context, holding: VoterList | None) -> set[str]:
    """The nodes that report our ballot and, if one is given, this list."""
    view = context.view
    return {context.myself.id} | {
        node.id
        for node in view.others()
        if (status := node.voter_status) and status.ballot == view.ballot and holding in (None, status.voters)
    }


def _has_quorum(context: Context, supporters: AbstractSet[str]) -> bool:
    """In each group, we need a majority, or all voters that an operator has not forgotten."""
    view = context.view
    gone = view.forgotten_voters - view.nodes.keys()
    return all(
        2 * len(group & supporters) > len(group) or group - gone <= supporters for group in view.voter_groups
    )


def _merge(context: Context, ballot: Ballot, voters: VoterList) -> None:
    if ballot > context.view.ballot:
        context.view.ballot = ballot
        back_off(context, context.voter_change)
        context.persist(fsync=True)
    if voters.version > context.view.voters.version:
        _adopt(context, voters)


def back_off(context: Context, change: Reconfiguration) -> None:
    change.next_ballot_ms = context.now_ms + BACKOFF_MS + context.rng.randrange(BACKOFF_MS)


def _adopt(context: Context, voters: VoterList) -> None:
    """Votes and failure reports count only under the list for which they were given."""
    view = context.view
    has_changed = voters.groups != view.voters.groups
    view.voters = voters
    ids = view.voter_ids
    view.forgotten_voters &= ids
    for node in view.nodes.values():
        node.fail_reports = {voter: at_ms for voter, at_ms in node.fail_reports.items() if voter in ids}
    _drop_votes(context)
    context.persist(fsync=True)
    if has_changed and len(voters.groups) == 1:
        names = "the primaries with slots" if voters.is_primaries else ", ".join(sorted(ids))
        context.log(Level.NOTICE, f"The voters are now {names}.")
        context.record_own(Kind.MEMBER, f"counts as voters {names}")


def _drop_votes(context: Context) -> None:
    """Start our election again, if we have requested votes."""
    if context.election.requested:
        context.election = Election()


# Sending


def _announce(context: Context) -> None:
    """Only a small cluster repeats its statuses."""
    view, status = context.view, _status(context)
    repeats = not view.voters.is_primaries or (status.has_directive and selection.is_small(view))
    for node in view.others():
        theirs = node.voter_status
        agrees = theirs is not None and (theirs.ballot, theirs.voters) == (status.ballot, status.voters)
        interval_ms = max(context.settings.node_timeout_ms, REPEAT_MS) if agrees else REPEAT_MS
        exchange.tell(context, node, MODULE_ID, status, QUESTION, every_ms=interval_ms if repeats else inf)


def _status(context: Context) -> VoterStatus:
    view = context.view
    return VoterStatus(view.ballot, view.voters, context.settings.replicas_vote, context.myself.is_witness)


def _message(context: Context, kind: int) -> Module:
    return Module(context.header(), MODULE_ID, kind, _status(context).encode())
