"""The voter's side of an election: a voter grants or denies its vote.

The candidate's side is in election.py.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import FailoverAuthAck, Header, MessageFlag
from shoal.cluster.effects import Level
from shoal.cluster.health import data_age, leader, records
from shoal.cluster.membership import failure_detection
from shoal.cluster.slot_owners import dropped_slots
from shoal.cluster.slot_sets import bitmap_to_bits
from shoal.cluster.state.context import Context, Election, name_of
from shoal.cluster.state.history import OUTDATED, Kind, Note, Tag
from shoal.cluster.state.node import Link, Node
from shoal.cluster.state.peer_state import Vote
from shoal.cluster.voters import absent_owners, reconfiguration

REVOTE_FACTOR = 2
QUIET_FACTOR = 2
"""A running node pings one that does not answer about once in each node timeout."""


def grant_or_deny_vote(context: Context, sender: Node, header: Header, arrived_on: Link | None) -> None:
    """Grant a vote to `sender`, or log why it is denied.

    How it arises: any replica that believes its primary has failed may request votes, in any epoch and
    repeatedly.
    Why it matters: two winners of one epoch would have equal claims to the same slots. A replica that missed
    a migration would take back slots that have moved.
    The rule: a voter grants its vote only if
    - the candidate's list of voters is not older than its own (see reconfiguration.py);
    - the epoch is not older than its own, and it has not voted in that epoch;
    - it has marked the candidate's primary FAIL, or this is a manual failover;
    - the candidate has not been out of sync for too long, if it asks for that check (see data_age.py);
    - it has not voted for another replica of that primary within two node timeouts, which lets a winner
      announce itself. A vote that is older than the primary's config epoch does not count;
    - no replica of its own may have taken its vote over while it was stopped (see health/leader.py);
    - unless the request is forced, that primary has not been reset to lead another shard;
    - no slot that the candidate claims has another owner with a greater config epoch;
    - it claims more than the slots that its primary's successor has left out (see dropped_slots.py).
    The vote is saved before it is sent, so a voter that restarts cannot vote twice. A replica that
    votes for a sibling drops its own attempt. Otherwise both could win, in successive epochs.
    A primary that asks to be re-elected need not have failed, and a vote for it binds us to nothing.
    Whether the candidate's copy may lead is for the candidate to judge, by the record that precedes the vote.

    Source: Redis Cluster specification, "Replica election and promotion".
    """
    view = context.view
    me = context.myself
    if not view.votes(me):
        records.note_request(context, sender, header.current_epoch)
        return
    refusal = _reason_to_deny(context, sender, header)
    candidacy = f"{sender.id} in epoch {header.current_epoch}"
    if refusal:
        text = f"{me.id} refused {candidacy}: {refusal}"
        tags = (Tag.OUTDATED,) if refusal == OUTDATED else ()
        context.record(Note(Kind.VOTE_REFUSED, sender.id, text, tags=tags))
        context.log(Level.WARNING, f"Failover auth denied to {name_of(sender)}: {refusal}")
        _correct_epoch(context, sender, header)
        return
    assert header.current_epoch == view.current_epoch, "we have adopted a later epoch, and denied an earlier"
    view.last_vote_epoch = view.current_epoch
    if sender.primary is not None:
        sender.primary.last_vote = Vote(sender.id, view.current_epoch, context.now_ms)
    elif sender.fail:
        failure_detection.mark_recovered(context, sender)  # or its replica could ask again, and depose it
    records.note_request(context, sender, header.current_epoch)
    if sender.primary is me.primary and me.is_replica:
        context.election = Election()
    context.persist(fsync=True)
    link = sender.link if sender.connected and not view.feigns_failure else arrived_on
    absent_owners.send_before_vote(context, sender, link)
    context.send(link, FailoverAuthAck(context.header()), even_if_feigning=True)
    context.log(Level.NOTICE, f"Failover auth granted to {name_of(sender)} for epoch {view.current_epoch}")
    context.record(Note(Kind.VOTE, sender.id, f"{me.id} voted for {candidacy}"))


def _correct_epoch(context: Context, candidate: Node, header: Header) -> None:
    """Tell a candidate the config epoch that its primary took while they were out of touch.

    Its primary is dead, so nothing else would, and every vote would be denied. A candidate that has missed an
    import is not told: it would take over the slot without its keys. One with a durable term has them,
    and a forced failover accepts their loss.
    """
    primary = candidate.primary
    if primary is None or not primary.fail or primary.config_epoch <= header.config_epoch:
        return
    entry = context.view.fencing_table.entry(primary.shard_id)
    has_term = entry.members and entry.term.node == candidate.id
    is_forced = MessageFlag.FORCE_ACK in header.message_flags
    if has_term or is_forced or not primary.slot_bits & ~bitmap_to_bits(header.slots):
        context.send_update(candidate.link, primary)


def _reason_to_deny(context: Context, sender: Node, header: Header) -> str | None:
    """Return the first condition of `grant_or_deny_vote` that the request violates, or None."""
    view = context.view
    if reconfiguration.has_older_list(context, sender):
        return "its list of voters is outdated"
    if header.current_epoch < view.current_epoch:
        return f"reqEpoch ({header.current_epoch}) < curEpoch({view.current_epoch})"
    if view.last_vote_epoch == view.current_epoch:
        return f"already voted for epoch {view.current_epoch}"
    is_reelection = sender.is_primary and header.replica_of is None and sender.runs_shoal
    if not is_reelection and (reason := _reason_not_to_replace(context, sender, header)):
        return reason
    claimed = bitmap_to_bits(header.slots)
    if dropped_slots.were_left_out(context, sender.shard_primary, claimed):
        return "its master has been replaced"
    for owner in view.nodes.values():
        if owner is sender and is_reelection:
            continue  # its files are from before its own latest epoch, which is no rival's
        if _defended_slots(context, owner) & claimed and owner.config_epoch > header.config_epoch:
            return f"a slot of {owner.id} has epoch ({owner.config_epoch}) > reqEpoch ({header.config_epoch})"
    return None


def _reason_not_to_replace(context: Context, candidate: Node, header: Header) -> str | None:
    """Return why this candidate may not replace its primary now, or None."""
    if candidate.is_primary:
        return "it is a master node"
    if candidate.primary is None:
        return "I don't know its master"
    is_forced = MessageFlag.FORCE_ACK in header.message_flags
    if not (_has_failed(context, candidate.primary) or is_forced):
        return "its master is up"
    if not is_forced and records.has_moved_on(context.view, candidate.primary, candidate):
        return "its master has been reset, and leads another shard"
    if context.myself.is_primary and leader.possible_winners(context):
        return "a replica may have replaced me as a voter"
    if reason := data_age.reason_to_deny(candidate, header):
        return reason
    if wait := bound_to_sibling_ms(context, candidate):
        return f"can't vote about this master before {wait} milliseconds"
    return None


def bound_to_sibling_ms(context: Context, candidate: Node) -> int:
    """How much longer our vote for another replica of its primary keeps us from voting for `candidate`."""
    primary = candidate.primary
    if primary is None or (vote := primary.last_vote) is None:
        return 0
    if vote.candidate == candidate.id or vote.epoch < primary.config_epoch:
        return 0
    return max(vote.granted_ms + REVOTE_FACTOR * context.settings.node_timeout_ms - context.now_ms, 0)


def _has_failed(context: Context, primary: Node) -> bool:
    """Whether this voter considers the candidate's primary failed.

    Primaries that feign failure after an empty restart do not answer each other, and flag no node. They go by
    what they have not heard.
    """
    if primary.fail or not context.view.feigns_failure:
        return primary.fail
    quiet_ms = context.now_ms - primary.contact.data_received_ms
    return not primary.contact.data_received_ms or quiet_ms > QUIET_FACTOR * context.settings.node_timeout_ms


def _defended_slots(context: Context, owner: Node) -> int:
    """The slots of `owner` that a candidate with an older config epoch must not claim.

    A slot that its owner has stopped announcing must not block a failover for ever. It still counts for one
    node timeout: it may have moved, with its keys, to a third node whose claim has not arrived yet.
    """
    dropped_ms = owner.claims.dropped_ms
    if dropped_ms is not None and context.now_ms - dropped_ms < context.settings.node_timeout_ms:
        return owner.slot_bits
    return owner.slot_bits & ~context.view.unclaimed_bits
