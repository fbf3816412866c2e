"""Rules for durable mode, in which a write is acknowledged only when enough replicas have it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from shoal.cli.console.wording import count
from shoal.cli.diagnosis.finding import Finding, LastResort
from shoal.cli.diagnosis.reachability import forced_repair, may_advise
from shoal.cli.observe.cluster_poll import ClusterPoll
from shoal.cli.observe.wording import listing
from shoal.cli.topology.conditions import InfoByNode, nodes_named_by, possible_winners, reported_conditions
from shoal.cli.topology.info_fields import needed_replicas
from shoal.cli.topology.remedies import replica_remedy, shell_command
from shoal.cli.topology.views import LiveNode


def durable_shards(poll: ClusterPoll) -> Iterator[Finding]:
    """Report the durable shards that have no leader or no write quorum, or whose settings differ."""
    states = poll.states
    shards: dict[str, list[LiveNode]] = {}
    for member, report in poll.live.items():
        if "role" in report.fields:
            shards.setdefault(member.shard, []).append(report.node)
    for nodes in shards.values():
        yield from _disagreement(nodes, states)
        for node in nodes:
            yield from _waiting_for_term(poll, node, states[node.id])
            if node.entry.ranges and _lacks_write_quorum(states[node.id]):
                yield _no_write_quorum(poll, node)


def shards_without_a_spare(poll: ClusterPoll) -> Iterator[Finding]:
    """Warn of the durable primaries that would lack a write quorum after one more failure."""
    for member, report in poll.live.items():
        needed = needed_replicas(report.fields)
        if not (needed and member.slots) or _lacks_write_quorum(report.fields):
            continue
        replicas = {replica.id for replica in poll.replicas_of(member)}
        if len(replicas - nodes_named_by(report.fields, "stalled-replica")) <= needed:
            add = f"shoal add-node NEW_NODE {member} --primary-id {member}"
            yield Finding(
                "durable-no-spare",
                f"The shard of {member} has no spare replica, so writes stop when one node fails.",
                [],
                "Give cluster-layout one more replica." if poll.is_self_managing else f"Add one: {add}",
                [member.id],
                is_warning=True,
                may_be_intended=True,
            )


def _lacks_write_quorum(state: Mapping[str, str]) -> bool:
    is_confirmed = state.get("durable_status", "ok") in ("ok", "recovering")
    return not is_confirmed and "no-term" not in reported_conditions(state)


def _disagreement(nodes: Sequence[LiveNode], states: InfoByNode) -> Iterator[Finding]:
    needed = {node.address: needed_replicas(states[node.id]) for node in nodes}
    if len(set(needed.values())) > 1:
        values = ", ".join(f"{address} has {value}" for address, value in needed.items())
        yield Finding(
            "durable-mismatch",
            f"The nodes of a shard disagree about cluster-durable-replicas: {values}.",
            [],
            "Set one value on all of them. Until then, a failover may stall or lose writes.",
            [node.id for node in nodes],
        )


def _waiting_for_term(poll: ClusterPoll, node: LiveNode, state: Mapping[str, str]) -> Iterator[Finding]:
    """Report a node that may not lead, because another one may have newer writes or a quorum is missing."""
    condition = reported_conditions(state).get("no-term")
    if condition is None:
        return
    lost = poll.down_among(condition.nodes) | _lost_fencing_voters(poll, state)
    names = ", ".join(sorted(lost or condition.nodes)) or "the other nodes"
    yield Finding(
        "durable-waiting",
        poll.with_addresses(f"{node.address} {condition.message}."),
        [],
        poll.with_addresses(f"Start or reconnect {names}, with the data files intact."),
        [node.id, node.entry.primary_id or node.id, *sorted(lost)],
        can_stop_cluster=True,
        last_resort=forced_repair(poll) if lost else None,
        awaited=lost,
    )


def _no_write_quorum(poll: ClusterPoll, node: LiveNode) -> Finding:
    """Explain why too few replicas confirm a durable primary's writes, and what helps."""
    view = poll.topology
    states = poll.states
    state = states[node.id]
    replicas = [entry.id for entry in node.view if entry.primary_id == node.id]
    needed = needed_replicas(state)
    down = poll.down_among(replicas)
    stalled = nodes_named_by(state, "stalled-replica")
    effect = "refuses writes"
    if state["durable_status"] == "unconfirmed":
        effect = "refuses writes and some reads"
    if "stalled-writes" in reported_conditions(state):
        effect = "holds new writes back"
    sentences = [f"{node.address} {effect}, because too few replicas confirm its writes. It needs {needed}."]
    linked = 0
    for replica in replicas:
        if replica in down:
            sentences.append(f"{replica} is down.")
        elif replica in stalled:
            sentences.append(f"{replica} is running, but its replication makes no progress.")
        elif states.get(replica, {}).get("master_link_status") == "up":
            linked += 1
    advice, command = replica_remedy(view, states, node)
    lost = _lost_fencing_voters(poll, state)
    removal = None
    # Without a fencing table to fence the lost members, only forgetting them lets others count.
    if down and not node.listed_ids("cluster_keepers"):
        members = poll.live[poll.members[node.id]].number("durable_members")
        lacks_members = members - len(down) <= needed  # the primary is one of them
        if linked >= needed:
            advice = "Start or reconnect its missing replicas. New ones do not count while those are members."
            lost = down
            removal = _removal(poll, node, down)
        elif lacks_members and not node.is_self_managing:
            running = len(replicas) - len(down)
            advice = _replacement_advice(poll, node, down, to_add=needed - running)
    return Finding(
        "durable-no-replicas",
        poll.with_addresses(" ".join(sentences)),
        [],
        advice,
        [node.id, *sorted(down | lost)],
        can_stop_cluster=True,
        safe_command=command,
        last_resort=removal or (forced_repair(poll) if lost else None),
        awaited=lost,
    )


def _replacement_advice(poll: ClusterPoll, primary: LiveNode, down: frozenset[str], *, to_add: int) -> str:
    """Say how to replace the dead replicas that a primary needs: add new ones first, then remove the dead.

    Writes need both steps. In this order, the data has a second copy before the old one is given up.
    """
    removal = _removal(poll, primary, down)
    if removal is None or not may_advise(poll, removal):
        return "Start or reconnect its missing replicas."
    names = listing([poll.with_addresses(node_id) for node_id in sorted(down)])
    if to_add > 0:
        add = f"shoal add-node NEW_NODE {primary.address} --primary-id {primary.address}"
        first_step = f"add {count(to_add, 'replica')} with {add}"
    else:
        first_step = "wait for the running replicas, and check their logs if they do not connect"
    return (
        f"If {names} cannot return, first {first_step}. When the sync has finished, run {removal.command}. "
        f"No acknowledged write is lost. Otherwise, start or reconnect {names}."
    )


def _removal(poll: ClusterPoll, primary: LiveNode, down: frozenset[str]) -> LastResort | None:
    """Return the command that forgets a primary's dead replicas, if that loses no acknowledged write.

    The leader of a term has all of those writes. But it may not know yet that a replica has replaced it.
    """
    still_follow = {replica.id for replica in poll.replicas_of(poll.members[primary.id])}
    if primary.is_self_managing or not down <= still_follow - possible_winners(poll.states):
        return None
    return LastResort(
        "Only if they are gone for good, remove them. This loses their copies, but no acknowledged write",
        " && ".join(shell_command("del-node", poll.topology.seed, node_id) for node_id in sorted(down)),
        gives_up=sorted(down),
        keeps_writes=True,
    )


def _lost_fencing_voters(poll: ClusterPoll, state: Mapping[str, str]) -> frozenset[str]:
    """Return the voters that are down, if too few are left to save the table that fences stale nodes."""
    return poll.down_among(nodes_named_by(state, "no-record-quorum"))
