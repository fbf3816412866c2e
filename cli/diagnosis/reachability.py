"""Who cannot reach whom: clients, the cluster bus and replication."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from shoal.cli.diagnosis.finding import Finding, LastResort
from shoal.cli.network.addresses import Address
from shoal.cli.observe.cluster_poll import ClusterPoll, Member
from shoal.cli.observe.wording import duration, listing, slot_names
from shoal.cli.topology.conditions import has_structured_conditions
from shoal.cli.topology.liveness import primary_for_replacement, remedy_for_refusal
from shoal.cli.topology.remedies import (
    node_command,
    running_spares,
    shell_command,
)
from shoal.cli.topology.replicas import newest_first
from shoal.cluster.quorum import majority
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.state.history import Kind, Tag


def has_exited(poll: ClusterPoll, member: Member) -> bool:
    """Whether a node's process is not running, as opposed to hung or partitioned."""
    first_failure = str(member.failure).partition(" / ")[0]  # any further address was only a fallback
    has_left_port = "Connection refused" in first_failure or bool(member.other_node_id)
    return has_left_port and poll.is_down(member.id)


def is_held_failed(poll: ClusterPoll, node_id: str) -> bool:
    """Whether the cluster holds a node to have failed, even if it still answers the tool.

    FAIL needs a quorum, which may be lost. So it also counts if each peer that answers has timed the node
    out, unless those peers may be a minority partition. They would time out the majority that still serves.
    """
    member = poll.members.get(node_id)
    if member is None:
        return True  # the nodes know it only by its ID, because it failed before they joined
    peers = poll.peers_of(member).values()
    if any(peer.has_flagged(node_id, ["fail"]) for peer in peers):
        return True
    if not peers:  # it is forgotten, or it is a standalone server, which nobody judges
        return any(other is not member for other in poll.live)
    is_timed_out = all(peer.has_flagged(node_id, ["fail?", "noaddr"]) for peer in peers)
    return is_timed_out and not may_serve_elsewhere(poll)


def may_serve_elsewhere(poll: ClusterPoll) -> bool:
    """Whether a quorum of the voters is silent, without a sign that their processes have ended."""
    down = (voter for voter in poll.voters if poll.is_down(voter.id))
    silent = [voter for voter in down if not (voter.is_displaced or has_exited(poll, voter))]
    return len(silent) >= majority(len(poll.voters))


def may_advise(poll: ClusterPoll, last_resort: LastResort) -> bool:
    """Whether the cluster holds all nodes to have failed whose data this command gives up."""
    return all(is_held_failed(poll, node_id) for node_id in last_resort.gives_up)


def has_copy(replica: Member) -> bool:
    """Whether a failed primary's replica may have its data. One that never finished a sync does not."""
    report = replica.report
    if report is None:
        return True
    if has_structured_conditions(report.fields):
        return "replica-empty" not in report.conditions
    # Redis and Valkey report -1 if the link has never been up.
    return bool(report.node.keys) or report.fields.get("master_link_down_since_seconds") != "-1"


def best_replica(poll: ClusterPoll, primary: Member) -> Member | None:
    """Return the answering replica that has the most recent copy of a primary's data."""
    reports = {each: each.report for each in poll.replicas_of(primary) if each.report and has_copy(each)}
    replicas = newest_first([report.node for report in reports.values()], poll.states)
    return poll.members[replicas[0].id] if replicas else None


def forced_repair(poll: ClusterPoll, *, also_lost: int = 0) -> LastResort:
    """Return the forced repair, with all that it would lose. It acts on every shard whose primary is down."""
    lost_slots = poll.uncovered | also_lost
    for owner in poll.owners:
        if poll.is_down(owner.id) and best_replica(poll, owner) is None:
            lost_slots |= owner.slots
    loss = "any writes that only they had"
    if lost_slots:
        loss = f"all keys of {slot_names(lost_slots)}, and any other writes that only those nodes had"
    absent = [member for member in poll.members.values() if member.report is None]
    down = [member for member in absent if poll.is_down(member.id)]
    return LastResort(
        f"Only if the missing nodes are gone for good, go on without them. This loses {loss}",
        shell_command("fix", poll.topology.seed, "--fix-with-unreachable-primaries", "--yes"),
        gives_up=[member.id for member in down or absent],
    )


def has_wrong_address(poll: ClusterPoll, member: Member) -> bool:
    """Whether the node runs, but cannot be reached from here at the address that it announces."""
    is_absent = str(member.failure).startswith(("cannot connect", "cannot find"))
    return (is_absent or bool(member.other_node_id)) and not poll.is_down(member.id)


def _symptom(member: Member) -> str:
    """Say what happened when the tool tried to read a node."""
    if member.other_node_id:
        return f"Another node answers at {member.announced}: its id starts with {member.other_node_id[:8]}"
    if member.failure is None:
        return "The cluster has no address for it"
    return f"From here: {str(member.failure).removesuffix('; is the server running?')}"


def wrong_addresses(poll: ClusterPoll) -> Iterator[Finding]:
    """Report the running nodes that clients cannot reach at their announced address."""
    prefix = "cluster" if poll.is_cluster else "replica"
    for member in poll.members.values():
        if has_wrong_address(poll, member):
            name = f"Node {member.id[:8]}" if poll.is_cluster else "A node"
            yield Finding(
                "wrong-address",
                f"{name} announces {member.announced}, but cannot be reached there.",
                [
                    f"It answers at {member}" if member.report else "Other nodes still hear from it",
                    _symptom(member),
                    "Clients and replicas are sent to the announced address",
                ],
                f"Correct its {prefix}-announce-ip and {prefix}-announce-port. If they are right, check "
                "bind, the port mapping and the firewall. The node is not down, so its keys need no repair."
                + _replacement_advice(poll, member),
                [member.id],
            )


def _replacement_advice(poll: ClusterPoll, primary: Member) -> str:
    """Say how to replace a running primary, if a replica cannot connect to it either.

    Otherwise the address may be wrong only from here.
    """
    is_replaceable = poll.is_cluster and primary.slots and best_replica(poll, primary)
    is_blocked = any(each.report and each.report.is_link_down for each in poll.replicas_of(primary))
    if is_replaceable and is_blocked and primary.report is None:
        return " If you cannot correct that, stop it cleanly, and ask again how a replica can take over."
    return ""


def unreadable_nodes(poll: ClusterPoll) -> Iterator[Finding]:
    """Report the nodes that are down, and those that run but do not answer the tool."""
    for member in poll.members.values():
        is_unread = member.failure is None and not member.other_node_id and member.entry.is_addressable
        if member.report is not None or is_unread or has_wrong_address(poll, member):
            continue
        if poll.is_down(member.id):
            yield _with_replacement(poll, member, _node_down(poll, member))
        else:
            yield Finding(
                "node-unreadable",
                f"{member} seems to run, but does not serve this tool.",
                [_symptom(member)],
                remedy_for_refusal(str(member.failure))
                or "Wait if it is loading, paused or runs a long command. Otherwise give it the same "
                "passwords and TLS settings as the other nodes.",
                [member.id],
            )


def restart_advice(local: Address) -> str:
    return f"Read its log with shoal logs {local.port}, and start it again with shoal restart {local.port}."


def _node_down(poll: ClusterPoll, member: Member) -> Finding:
    """Report a node that nobody reaches, with advice for an exit, a hang or a lost address."""
    peers = poll.peers_of(member)
    flagged = [peer for peer, report in peers.items() if report.has_flagged(member.id)]
    silence = max((report.ping_wait_seconds(member.id) for report in peers.values()), default=0)
    is_stopped = has_exited(poll, member)
    state = "its process is not running" if is_stopped else "it hangs or is cut off"
    if member.is_displaced:
        state = "another node has taken its address"
        advice = "If its files still exist, start a node with them."
    elif not is_stopped:
        advice = "Check its process, its host and the network."
    elif member.is_local:
        advice = restart_advice(member.announced)
    else:
        advice = "Read its log, and start it again."
    return Finding(
        "node-down",
        f"{member} is down: {state}.",
        [
            _symptom(member),
            f"It has not answered on the cluster bus for {duration(silence)}" if silence > 0 else "",
            f"It is marked as failing by {listing(flagged)}" if flagged else "",
            _time_until_failover(poll, member),
        ],
        advice,
        [member.id],
        can_stop_cluster=bool(member.slots),
        last_resort=_go_on_without(poll, member),
    )


def _time_until_failover(poll: ClusterPoll, member: Member) -> str:
    """Say when the node timeout of a primary with a replica ends, unless it has been marked FAIL."""
    peers = poll.peers_of(member).values()
    if not (peers and member.slots and poll.replicas_of(member)):
        return ""
    if any(peer.has_flagged(member.id, ["fail"]) for peer in peers):
        return ""
    seconds = min(peer.node_timeout - peer.ping_wait_seconds(member.id) for peer in peers)
    if seconds <= 0:
        return ""
    return f"A failover can start only after cluster-node-timeout, which ends in {duration(seconds)}"


def _with_replacement(poll: ClusterPoll, lost: Member, finding: Finding) -> Finding:
    """Advise the next step for a node that has come back without its files: add it, then remove its old ID.

    A single shard and a self-managing cluster do both by themselves. Neither step works during an outage.
    """
    view = poll.topology
    node = lost.occupant
    is_served = not poll.uncovered and all(owner.report for owner in poll.owners)
    if node is None or not (poll.is_cluster and is_served) or poll.is_self_managing or view.single_shard:
        return finding
    if node.id in poll.members:
        return replace(
            finding,
            summary=f"The former {node.address} is still listed: another node has taken its address.",
            evidence=[f"Its id starts with {lost.id[:8]}, and that of the new member with {node.id[:8]}"],
            advice="Remove that entry, unless you can still start a node with its files.",
        )
    if not lost.has_restarted_empty:
        return finding
    primary = poll.members.get(primary_for_replacement(view, lost.id) or "")
    role = () if node.is_witness or primary is None else ("--primary-id", primary)
    return replace(
        finding,
        summary=f"{lost} has restarted without its files, and is no longer a member.",
        evidence=["It has a new id, no keys and no peers"],
        advice="Add it to the cluster again.",
        safe_command=shell_command("add-node", node.address, view.seed, *role),
        last_resort=None,
    )


def _go_on_without(poll: ClusterPoll, member: Member) -> LastResort | None:
    """Return the command that replaces or removes a dead node, unless that is up to the cluster."""
    if not poll.is_cluster:
        successor = best_replica(poll, member)
        if successor is None or not member.entry.is_primary:
            return None
        return LastResort(
            f"No replica takes over by itself. To promote one, send REPLICAOF NO ONE to {successor}. "
            "This loses the writes that it has missed",
            node_command(poll.live[successor].node.address, "REPLICAOF", "NO", "ONE"),
            gives_up=[member.id],
        )
    if any(owner.id == member.shard and poll.is_down(owner.id) for owner in poll.owners):
        return None  # it may have its shard's last copy
    is_removable = member.id in poll.reference.entries and not (member.slots or poll.replicas_of(member))
    if not is_removable or not poll.live or running_spares(poll.topology, poll.states):
        return None
    return LastResort(
        "Only if it is gone for good, remove it. The cluster loses that node's copy of the data",
        shell_command("del-node", poll.topology.seed, member.id),
        gives_up=[member.id],
    )


def broken_bus_links(poll: ClusterPoll) -> Iterator[Finding]:
    """Report the running nodes that do not answer their peers' pings.

    The node that most peers miss comes first. Its finding also covers the links in the other direction.
    If one node misses all of its peers while they reach it, that node is reported instead of them.
    """
    missed_by = {
        member: [
            peer for peer, report in poll.peers_of(member).items() if report.gets_no_pong_from(member.id)
        ]
        for member in poll.live
    }
    for member in poll.live:
        missed = [peer for peer, witnesses in missed_by.items() if witnesses == [member]]
        misses_all_peers = len(missed) == len(missed_by) - 1
        if misses_all_peers and len(missed) > 1 and not missed_by[member]:
            yield _cannot_dial(poll, member, missed)
            return
    reported: list[Member] = []
    for member in sorted(missed_by, key=lambda each: -len(missed_by[each])):
        peers = [peer for peer in missed_by[member] if not (peer in reported and member in missed_by[peer])]
        if peers and not has_wrong_address(poll, member):
            reported.append(member)
            yield _broken_bus(poll, member, peers)


def _cannot_dial(poll: ClusterPoll, member: Member, peers: list[Member]) -> Finding:
    """Report a node whose own connections fail. A wrong secret would fail in both directions."""
    errors = poll.live[member].recent_events(Kind.BUS, peers[0].id)
    return Finding(
        "bus-tls" if any(Tag.TLS in note.tags for note in errors) else "bus-blocked",
        f"{member} cannot connect to the bus port of any other node.",
        [f"{listing(peers)} answer all pings but its own", *(note.text for note in errors)],
        "Allow its outgoing TCP connections. If they are allowed, check its bind-source-addr and its TLS "
        "certificates.",
        [each.id for each in (member, *peers)],
        can_stop_cluster=bool(member.slots),
    )


def _broken_bus(poll: ClusterPoll, member: Member, peers: list[Member]) -> Finding:
    """Tell a wrong secret or a TLS error from a blocked port, by the errors that both sides recorded."""
    errors = [note for peer in peers for note in poll.live[peer].recent_events(Kind.BUS, member.id)]
    errors += poll.live[member].recent_events(Kind.BUS, peers[0].id)
    tags = {tag for note in errors for tag in note.tags}
    if Tag.WRONG_SECRET in tags:
        cause = "wrong-password"
        summary = f"{member} and its peers do not have the same cluster-secret."
        advice = "Set the same cluster-secret on all nodes."
    elif Tag.TLS in tags:
        cause = "bus-tls"
        summary = f"TLS fails between {member} and its peers."
        advice = "Check tls-cluster, the certificates and their CA on both sides."
    else:
        port = poll.live[peers[0]].entries[member.id].bus_port
        cause = "bus-blocked"
        summary = f"{member} is running, but its bus port {port} is blocked."
        advice = (
            f"Allow TCP to port {port} from all nodes. If it is open, check cluster-announce-bus-port, "
            "tls-cluster and the network between them, including its MTU."
        )
    evidence = [f"It answers clients, but not the pings of {listing(peers)}", *(note.text for note in errors)]
    nodes = [each.id for each in (member, *peers)]
    return Finding(cause, summary, evidence, advice, nodes, can_stop_cluster=bool(member.slots))


def refused_replicas(poll: ClusterPoll) -> Iterator[Finding]:
    """Report the replicas that cannot log in to their primary."""
    return (each for each in _broken_primary_links(poll) if each.cause == "wrong-password")


def unlinked_replicas(poll: ClusterPoll) -> Iterator[Finding]:
    """Report the replicas that have no link to their running primary for any other reason."""
    return (each for each in _broken_primary_links(poll) if each.cause != "wrong-password")


def _broken_primary_links(poll: ClusterPoll) -> Iterator[Finding]:
    """Report the replicas that are neither connected to their running primary nor syncing."""
    for replica, report in poll.live.items():
        primary = poll.members.get(replica.entry.primary_id or "")
        if primary is None or poll.is_down(primary.id):
            continue
        if not report.is_link_down or report.number("master_sync_in_progress"):
            continue
        errors = report.recent_events(Kind.REPLICATION, replica.id)[-1:]
        evidence = [note.text for note in errors]
        is_refused = any(Tag.LOGIN_REFUSED in note.tags for note in errors)
        if report.events is None and primary.report and primary.report.refuses_logins:
            is_refused = True
            evidence = [f"The link is down, and {primary} keeps refusing logins"]
        if is_refused:
            cause = "wrong-password"
            summary = f"{replica} has the wrong password for its primary {primary}."
            advice = "Set masterauth and masteruser to a login of the primary. Do so on all nodes."
        else:
            cause = "replica-link-down"
            summary = f"{replica} is not connected to its primary {primary}."
            advice = "If this lasts, check the replica's log, masterauth, tls-replication and the network."
        yield Finding(cause, summary, [*evidence, "It receives no writes"], advice, [replica.id])


def closed_plain_ports(
    poll: ClusterPoll, closed: Mapping[int, Address], asked: int | None
) -> Iterator[Finding]:
    """Report the proxy ports of the nodes of `shoal up` that are down.

    A dead node cannot name its proxy, so `closed` has them from cluster.json, by the node's `port`. The one
    that the user has `asked` about is a problem for all keys, and any other is a warning.
    """
    for member in poll.members.values():
        if member.is_local and member.report is None and (address := closed.get(member.announced.port)):
            yield Finding(
                "plain-port-down",
                f"The plain port {address} refuses connections.",
                [
                    f"It belongs to {member}, which is down",
                    "The plain port of any other node has the same keys",
                ],
                restart_advice(member.announced),
                [member.id],
                ALL_SLOTS if address.port == asked else 0,
                is_warning=address.port != asked,
            )
