"""Why no replica takes over, or could."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.cli.diagnosis.finding import Finding
from shoal.cli.diagnosis.reachability import best_replica, is_down
from shoal.cli.observe.reading import Reading
from shoal.cli.observe.survey import Member, Survey
from shoal.cli.observe.wording import duration, listing, slot_names
from shoal.cli.topology.durability import find_durable_problems
from shoal.cluster.state.history import OUTDATED, Kind

_ELECTION_TIMEOUTS = 5
"""Elections repeat after about four node timeouts."""


def lost_majority(survey: Survey) -> Iterator[Finding]:
    voters = survey.voters
    noun = "primaries" if voters == survey.owners else "voters"
    quorum = len(voters) // 2 + 1
    down = [voter for voter in voters if is_down(survey, voter)]
    reached = {
        member: sum(voter not in down and not reading.has_flagged(voter.id) for voter in voters)
        for member, reading in survey.live.items()
    }
    minority = [member for member, count in reached.items() if count < quorum]
    if not voters or not minority:
        return
    rule = f"Serving clients and electing a replica both need {quorum} of the {len(voters)} {noun}"
    nodes = [member.id for member in (*minority, *down)]
    if len(minority) < len(reached):
        summary = f"The majority of the {noun} cannot be reached from {listing(minority)}."
        yield Finding("minority", summary, [rule], "Restore the cluster bus.", nodes, can_stop_cluster=True)
        return
    heirs = [heir for voter in down if (heir := best_replica(survey, voter))]
    advice = f"Bring the missing {noun} back." if down else "Restore the cluster bus."
    if heirs:
        advice += f" If they are gone for good, send CLUSTER FAILOVER TAKEOVER to {listing(heirs)}."
    if any(voter.slots and not best_replica(survey, voter) for voter in down):
        advice += f" To give up the keys of the shards that have no node left: {survey.give_up_command}"
    evidence = [
        rule,
        f"No node reaches more than {max(reached.values())}",
        f"Down: {listing(down)}" if down else "",
    ]
    summary = f"The majority of the {noun} is lost, so no replica can take over."
    yield Finding("majority-lost", summary, evidence, advice, nodes, can_stop_cluster=True)


def lone_primaries(survey: Survey) -> Iterator[Finding]:
    """Running without any replica is a choice. So this needs a sign that there were some."""
    members = survey.members.values()
    if survey.root.fields.get("cluster_layout", "").endswith(" 0"):
        return
    if not any(each.line.primary_id or (each.reading is None and not each.slots) for each in members):
        return
    usable = {each.shard for each in members if each.line.primary_id and _is_in_sync(survey, each)}
    if lone := [each for each in survey.primaries if each.reading is not None and each.id not in usable]:
        slots = sum(each.slots for each in lone)
        others = [replica for each in lone for replica in survey.replicas_of(each)]
        way = f"add a replica with {'shoal add-node' if survey.is_cluster else 'REPLICAOF'}"
        if survey.keeps_layout:
            way = "start a new node with the same directives. It takes the seat by itself"
        yield Finding(
            "last-copy",
            f"{listing(lone)} {'has' if len(lone) == 1 else 'have'} no working replica.",
            [
                f"After one more failure, no node can take over{f' {slot_names(slots)}' if slots else ''}",
                f"Not in sync: {listing(others)}" if others else "",
            ],
            f"Bring the missing nodes back, or {way}.",
            [each.id for each in lone],
            is_warning=True,
        )


def _is_in_sync(survey: Survey, replica: Member) -> bool:
    return not is_down(survey, replica) if replica.reading is None else not replica.reading.is_link_down


def durable_shards(survey: Survey) -> Iterator[Finding]:
    states = {member.id: reading.fields for member, reading in survey.live.items()}
    for each in find_durable_problems(survey.topology, states):
        if each.cause != "durable-no-spare":  # that may be the operator's choice
            yield Finding(
                each.cause, each.summary, [], each.advice, each.nodes, can_stop_cluster=each.is_outage
            )


def stalled_failovers(survey: Survey) -> Iterator[Finding]:
    for primary in survey.owners:
        peers = survey.peers_of(primary).values()
        is_displaced = primary.reading is None and "noaddr" in primary.line.flags  # it gets no more pings
        has_failed = (
            peer.has_flagged(primary.id, ["fail"]) and peer.silence(primary.id) > 0 for peer in peers
        )
        if not (any(has_failed) or (is_displaced and not best_replica(survey, primary))):
            continue
        replicas = [replica for replica in survey.replicas_of(primary) if not is_down(survey, replica)]
        if not replicas:
            yield Finding(
                "no-replica",
                f"{primary} is marked as failed, and has no running replica.",
                [f"No other node can serve {slot_names(primary.slots)}"],
                f"Bring it back. To give up its keys instead: {survey.give_up_command}"
                if is_down(survey, primary)
                else "Reconnect it.",
                [primary.id],
                can_stop_cluster=True,
            )
        for replica in replicas:
            if replica.reading is not None and not replica.reading.fields.get("durable_obstacle"):
                yield _obstacle(survey, primary, replica, replica.reading)


def _obstacle(survey: Survey, primary: Member, replica: Member, reading: Reading) -> Finding:
    advice = f"Bring {primary} back, or send CLUSTER FAILOVER FORCE to {replica}."
    evidence = reading.recent(Kind.NO_ELECTION, replica.id)[-1:]
    refusals: list[str] = []
    for voter in survey.live.values():
        refusals += voter.recent(Kind.VOTE_REFUSED, replica.id, _ELECTION_TIMEOUTS * voter.node_timeout)[-1:]
    outdated = [refusal for refusal in refusals if OUTDATED in refusal]
    if "nofailover" in replica.line.flags:
        cause, reason = "failover-disabled", "cluster-replica-no-failover is set, or replica-priority is 0"
    elif outdated or _is_too_old(reading, evidence):
        cause, reason = "replica-too-old", "its data is too old"
        evidence = outdated or [_age_of_data(reading), *evidence]
        advice += " The latter loses the writes that the replica has missed."
    else:
        cause, reason = "election", "it has not won an election yet"
        advice = "Wait for the next attempt. It needs the votes of a majority."
        evidence += refusals
    summary = f"{replica} does not take over from {primary}: {reason}."
    return Finding(cause, summary, evidence, advice, [primary.id, replica.id], can_stop_cluster=True)


def _is_too_old(reading: Reading, own_reasons: list[str]) -> bool:
    if reading.events is not None:
        return any("cannot take over" in reason for reason in own_reasons)
    limit = _validity_seconds(reading)
    return bool(limit) and not 0 <= reading.number("master_link_down_since_seconds") <= limit


def _validity_seconds(reading: Reading) -> float:
    """How long a replica may be disconnected; 0 is no limit. See `shoal.cluster.failover.data_age`."""
    factor = reading.number("cluster-replica-validity-factor")
    return factor and reading.number("repl-ping-replica-period") + reading.node_timeout * (factor + 1)


def _age_of_data(reading: Reading) -> str:
    seconds, limit = reading.number("master_link_down_since_seconds"), _validity_seconds(reading)
    if seconds < int(limit):
        return "It has not been in sync with this primary since it started"
    allowed = f", and cluster-replica-validity-factor allows {duration(limit)}" if limit else ""
    return f"It has been disconnected for {duration(seconds)}{allowed}"


def not_serving(survey: Survey) -> Iterator[Finding]:
    """For a cluster that is down although no other rule says why."""
    if waiting := [member for member, reading in survey.live.items() if not reading.is_ok]:
        yield Finding(
            "not-serving",
            f"Clients get CLUSTERDOWN from {listing(waiting)}.",
            ["After a restart or a failure, nodes wait for the result of a possible election"],
            f"Wait for two node timeouts. If this lasts: shoal events {survey.topology.seed}",
            [member.id for member in waiting],
            can_stop_cluster=True,
        )
