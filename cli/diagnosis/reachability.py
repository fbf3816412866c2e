"""Who cannot reach whom: clients, the cluster bus and replication."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from shoal.cli.diagnosis.finding import Finding
from shoal.cli.errors import ConnectionLostError
from shoal.cli.network.addresses import Address
from shoal.cli.observe.reading import SILENT_SECONDS, NodePoll
from shoal.cli.observe.survey import ClusterPoll, Member
from shoal.cli.observe.wording import duration, listing, slot_names
from shoal.cli.topology import older_servers
from shoal.cli.topology.conditions import has_structured_conditions
from shoal.cli.topology.liveness import remedy_for_refusal
from shoal.cli.topology.remedies import (
    LastResort,
    abandon_lost_nodes,
    node_command,
    running_spares,
    shell_command,
)
from shoal.cli.topology.replicas import newest_first
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.state.history import Kind, Tag


def is_down(survey: ClusterPoll, member: Member) -> bool:
    """Whether neither we nor any peer has a sign of life."""
    if member.reading is not None or _refuses(member) or member.is_linked:
        return False
    return not any(_hears(peer, member) for peer in survey.peers_of(member).values())


def has_exited(survey: ClusterPoll, member: Member) -> bool:
    """Whether a node's process is not running, as opposed to hung or partitioned."""
    return ("Connection refused" in str(member.failure) or bool(member.stranger)) and is_down(survey, member)


def has_copy(replica: Member) -> bool:
    """Whether a failed primary's replica may have its data. One that never finished a sync does not."""
    reading = replica.reading
    if reading is None:
        return True
    if has_structured_conditions(reading.fields):
        return "replica-empty" not in reading.conditions
    if reading.events is None:  # Redis and Valkey report -1 if the link has never been up
        return bool(reading.node.keys) or reading.fields.get("master_link_down_since_seconds") != "-1"
    events = reading.recent(Kind.NO_ELECTION, replica.id)
    return "replica-empty" not in map(older_servers.infer_replica_condition, events)


def best_replica(survey: ClusterPoll, primary: Member) -> Member | None:
    """Return the answering replica that has the most recent copy of a primary's data."""
    readings = {each: each.reading for each in survey.replicas_of(primary) if each.reading and has_copy(each)}
    replicas = newest_first([reading.node for reading in readings.values()], survey.states)
    return survey.members[replicas[0].id] if replicas else None


def forced_repair(survey: ClusterPoll, *, also_lost: int = 0) -> LastResort:
    """Return the forced repair, with all that it would lose. It acts on every shard whose primary is down."""
    lost_slots = survey.uncovered | also_lost
    for owner in survey.owners:
        if is_down(survey, owner) and best_replica(survey, owner) is None:
            lost_slots |= owner.slots
    if not lost_slots:
        return abandon_lost_nodes(survey.topology)
    loss = f"all keys of {slot_names(lost_slots)}, and any other writes that only those nodes had"
    return abandon_lost_nodes(survey.topology, loss)


def _refuses(member: Member) -> bool:
    """Whether the node has answered the tool with an error, which proves that it runs."""
    return member.failure is not None and not isinstance(member.failure, ConnectionLostError)


def _hears(peer: NodePoll, member: Member) -> bool:
    """Whether a peer receives packets from a node.

    That is so if its pings are answered, or if it does not suspect the node although a ping has timed out.
    Only the node's own packets can prevent that suspicion.
    """
    if peer.has_flagged(member.id, ["fail", "fail?", "noaddr"]):
        return False
    silence = peer.silence(member.id)
    answers_pings = silence <= 0 and peer.lines[member.id].connected
    has_ping_timed_out = silence > peer.node_timeout + SILENT_SECONDS
    return answers_pings or has_ping_timed_out


def has_wrong_address(survey: ClusterPoll, member: Member) -> bool:
    """Whether the node runs, but cannot be reached from here at the address that it announces."""
    is_absent = str(member.failure).startswith(("cannot connect", "cannot find"))
    return (is_absent or bool(member.stranger)) and not is_down(survey, member)


def _symptom(member: Member) -> str:
    """Say what happened when the tool tried to read a node."""
    if member.stranger:
        return f"Another node answers at {member.announced}: its id starts with {member.stranger[:8]}"
    if member.failure is None:
        return "The cluster has no address for it"
    return f"From here: {str(member.failure).removesuffix('; is the server running?')}"


def wrong_addresses(survey: ClusterPoll) -> Iterator[Finding]:
    """Report the running nodes that clients cannot reach at their announced address."""
    prefix = "cluster" if survey.is_cluster else "replica"
    for member in survey.members.values():
        if has_wrong_address(survey, member):
            name = f"Node {member.id[:8]}" if survey.is_cluster else "A node"
            yield Finding(
                "wrong-address",
                f"{name} announces {member.announced}, but cannot be reached there.",
                [
                    f"It answers at {member}" if member.reading else "Other nodes still hear from it",
                    _symptom(member),
                    "Clients and replicas are sent to the announced address",
                ],
                f"Correct its {prefix}-announce-ip and {prefix}-announce-port. If they are right, check "
                "bind, the port mapping and the firewall. The node is not down, so its keys need no repair.",
                [member.id],
            )


def unreadable_nodes(survey: ClusterPoll) -> Iterator[Finding]:
    """Report the nodes that are down, and those that run but do not answer the tool."""
    for member in survey.members.values():
        is_unread = member.failure is None and not member.stranger and member.line.is_addressable
        if member.reading is not None or is_unread or has_wrong_address(survey, member):
            continue
        if is_down(survey, member):
            yield _node_down(survey, member)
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


def _node_down(survey: ClusterPoll, member: Member) -> Finding:
    """Report a node that nobody reaches, with advice for an exit, a hang or a lost address."""
    peers = survey.peers_of(member)
    flagged = [peer for peer, reading in peers.items() if reading.has_flagged(member.id)]
    silence = max((reading.silence(member.id) for reading in peers.values()), default=0)
    is_stopped = has_exited(survey, member)
    state = "its process is not running" if is_stopped else "it hangs or is cut off"
    if member.stranger or "noaddr" in member.line.flags:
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
            "A failover can start only after cluster-node-timeout"
            if peers and member.slots and not flagged
            else "",
        ],
        advice,
        [member.id],
        can_stop_cluster=bool(member.slots),
        last_resort=_go_on_without(survey, member),
    )


def _go_on_without(survey: ClusterPoll, member: Member) -> LastResort | None:
    """Return the command that replaces or removes a dead node, unless that is up to the cluster."""
    if not survey.is_cluster:
        successor = best_replica(survey, member)
        if successor is None or not member.line.is_primary:
            return None
        return LastResort(
            f"No replica takes over by itself. To promote one, send REPLICAOF NO ONE to {successor}. "
            "This loses the writes that it has missed",
            node_command(survey.live[successor].node.address, "REPLICAOF", "NO", "ONE"),
        )
    is_removable = member.id in survey.root.lines and not (member.slots or survey.replicas_of(member))
    if not is_removable or not survey.live or running_spares(survey.topology, survey.states):
        return None
    return LastResort(
        "Only if it is gone for good, remove it. The cluster loses that node's copy of the data",
        shell_command("del-node", survey.topology.seed, member.id),
    )


def broken_bus_links(survey: ClusterPoll) -> Iterator[Finding]:
    """Report the running nodes that do not answer their peers' pings.

    The node that most peers miss comes first. Its finding also covers the links in the other direction.
    """
    missed_by = {
        member: [peer for peer, reading in survey.peers_of(member).items() if reading.misses(member.id)]
        for member in survey.live
    }
    reported: list[Member] = []
    for member in sorted(missed_by, key=lambda each: -len(missed_by[each])):
        peers = [peer for peer in missed_by[member] if not (peer in reported and member in missed_by[peer])]
        if peers and not has_wrong_address(survey, member):
            reported.append(member)
            yield _broken_bus(survey, member, peers)


def _broken_bus(survey: ClusterPoll, member: Member, peers: list[Member]) -> Finding:
    """Tell a wrong secret or a TLS error from a blocked port, by the errors that both sides recorded."""
    errors = [note for peer in peers for note in survey.live[peer].recent_notes(Kind.BUS, member.id)]
    errors += survey.live[member].recent_notes(Kind.BUS, peers[0].id)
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
        port = survey.live[peers[0]].lines[member.id].bus_port
        cause = "bus-blocked"
        summary = f"{member} is running, but its bus port {port} is blocked."
        advice = (
            f"Allow TCP to port {port} from all nodes. If it is open, check cluster-announce-bus-port, "
            "tls-cluster and the network between them."
        )
    evidence = [f"It answers clients, but not the pings of {listing(peers)}", *(note.text for note in errors)]
    nodes = [each.id for each in (member, *peers)]
    return Finding(cause, summary, evidence, advice, nodes, can_stop_cluster=bool(member.slots))


def refused_replicas(survey: ClusterPoll) -> Iterator[Finding]:
    """Report the replicas that cannot log in to their primary."""
    return (each for each in _broken_primary_links(survey) if each.cause == "wrong-password")


def unlinked_replicas(survey: ClusterPoll) -> Iterator[Finding]:
    """Report the replicas that have no link to their running primary for any other reason."""
    return (each for each in _broken_primary_links(survey) if each.cause != "wrong-password")


def _broken_primary_links(survey: ClusterPoll) -> Iterator[Finding]:
    """Report the replicas that are neither connected to their running primary nor syncing."""
    for replica, reading in survey.live.items():
        primary = survey.members.get(replica.line.primary_id or "")
        if primary is None or is_down(survey, primary):
            continue
        if not reading.is_link_down or reading.number("master_sync_in_progress"):
            continue
        errors = reading.recent_notes(Kind.REPLICATION, replica.id)[-1:]
        evidence = [note.text for note in errors]
        is_refused = any(Tag.LOGIN_REFUSED in note.tags for note in errors)
        if reading.events is None and primary.reading and primary.reading.refuses_logins:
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
    survey: ClusterPoll, closed: Mapping[int, Address], asked: int | None
) -> Iterator[Finding]:
    """Report the proxy ports of the nodes of `shoal up` that are down.

    A dead node cannot name its proxy, so `closed` has them from cluster.json, by the node's `port`. The one
    that the user has `asked` about is a problem for all keys, and any other is a warning.
    """
    for member in survey.members.values():
        if member.is_local and member.reading is None and (address := closed.get(member.announced.port)):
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
