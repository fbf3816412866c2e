"""Who cannot reach whom: clients, the cluster bus and replication."""

from __future__ import annotations

import re
from collections.abc import Iterator

from shoal.cli.diagnosis.finding import Finding
from shoal.cli.errors import ConnectionLostError
from shoal.cli.network.addresses import Address
from shoal.cli.observe.reading import SILENT_SECONDS, Reading
from shoal.cli.observe.survey import Member, Survey
from shoal.cli.observe.wording import duration, listing
from shoal.cli.topology.liveness import LOGIN_ERROR, cure_for_refusal
from shoal.cluster.state.history import Kind


def is_down(survey: Survey, member: Member) -> bool:
    """Whether neither we nor any peer has a sign of life."""
    if member.reading is not None or _refuses(member) or member.is_linked:
        return False
    return not any(_hears(peer, member) for peer in survey.peers_of(member).values())


def is_gone(survey: Survey, member: Member) -> bool:
    """Whether its process is not running."""
    return ("Connection refused" in str(member.failure) or bool(member.stranger)) and is_down(survey, member)


def best_replica(survey: Survey, primary: Member) -> Member | None:
    running = [replica for replica in survey.replicas_of(primary) if replica in survey.live]
    return max(running, key=lambda replica: survey.live[replica].number("slave_repl_offset"), default=None)


def _refuses(member: Member) -> bool:
    return member.failure is not None and not isinstance(member.failure, ConnectionLostError)


def _hears(peer: Reading, member: Member) -> bool:
    """A node that answers no ping is not suspected as long as its own packets arrive."""
    if peer.has_flagged(member.id, ["fail", "fail?", "noaddr"]):
        return False
    silence = peer.silence(member.id)
    return silence > peer.node_timeout + SILENT_SECONDS or (silence <= 0 and peer.lines[member.id].connected)


def has_wrong_address(survey: Survey, member: Member) -> bool:
    """Whether the node runs, but cannot be reached from here at the address that it announces."""
    is_absent = str(member.failure).startswith(("cannot connect", "cannot find"))
    return (is_absent or bool(member.stranger)) and not is_down(survey, member)


def _symptom(member: Member) -> str:
    if member.stranger:
        return f"Another node answers at {member.announced}: its id starts with {member.stranger[:8]}"
    if member.failure is None:
        return "The cluster has no address for it"
    return f"From here: {str(member.failure).removesuffix('; is the server running?')}"


def wrong_addresses(survey: Survey) -> Iterator[Finding]:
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


def unreadable_nodes(survey: Survey) -> Iterator[Finding]:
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
                cure_for_refusal(str(member.failure))
                or "Wait if it is loading, paused or runs a long command. Otherwise give it the same "
                "passwords and TLS settings as the other nodes.",
                [member.id],
            )


def restart_advice(local: Address) -> str:
    return f"Read its log with shoal logs {local.port}, and start it again with shoal restart {local.port}."


def _node_down(survey: Survey, member: Member) -> Finding:
    peers = survey.peers_of(member)
    flagged = [peer for peer, reading in peers.items() if reading.has_flagged(member.id)]
    silence = max((reading.silence(member.id) for reading in peers.values()), default=0)
    has_exited = is_gone(survey, member)
    state = "its process is not running" if has_exited else "it hangs or is cut off"
    if member.stranger or "noaddr" in member.line.flags:
        state = "another node has taken its address"
        advice = "If its files still exist, start a node with them."
    elif not has_exited:
        advice = "Check its process, its host and the network."
    elif member.is_local:
        advice = restart_advice(member.announced)
    else:
        advice = "Read its log, and start it again."
    if not survey.is_cluster and member.line.is_primary and (heir := best_replica(survey, member)):
        advice += f" No replica takes over by itself. To promote one, send REPLICAOF NO ONE to {heir}."
    if peers and not member.slots:
        advice += " A spare replaces it by itself while a majority runs." if survey.keeps_layout else ""
        advice += f" If it is gone for good: shoal call {survey.topology.seed} CLUSTER FORGET {member.id}"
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
    )


def broken_bus_links(survey: Survey) -> Iterator[Finding]:
    """The node that most peers miss is reported first, and also explains the links in the other direction."""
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


def _broken_bus(survey: Survey, member: Member, peers: list[Member]) -> Finding:
    errors = [text for peer in peers for text in survey.live[peer].recent(Kind.BUS, member.id)]
    errors += [text for peer in peers[:1] for text in survey.live[member].recent(Kind.BUS, peer.id)]
    if any("cluster-secret" in text for text in errors):
        cause, summary = "wrong-password", f"{member} and its peers do not have the same cluster-secret."
        advice = "Set the same cluster-secret on all nodes."
    elif any(re.search("SSL|TLS|certificate", text) for text in errors):
        cause, summary = "bus-tls", f"TLS fails between {member} and its peers."
        advice = "Check tls-cluster, the certificates and their CA on both sides."
    else:
        port = survey.live[peers[0]].lines[member.id].bus_port
        cause, summary = "bus-blocked", f"{member} is running, but its bus port {port} is blocked."
        advice = (
            f"Allow TCP to port {port} from all nodes. If it is open, check cluster-announce-bus-port, "
            "tls-cluster and the network between them."
        )
    evidence = [f"It answers clients, but not the pings of {listing(peers)}", *errors]
    nodes = [each.id for each in (member, *peers)]
    return Finding(cause, summary, evidence, advice, nodes, can_stop_cluster=bool(member.slots))


def broken_primary_links(survey: Survey) -> Iterator[Finding]:
    for replica, reading in survey.live.items():
        primary = survey.members.get(replica.line.primary_id or "")
        if primary is None or is_down(survey, primary):
            continue
        if not reading.is_link_down or reading.number("master_sync_in_progress"):
            continue
        evidence = reading.recent(Kind.REPLICATION, replica.id)[-1:]
        is_refused = any(map(LOGIN_ERROR.search, evidence))
        if reading.events is None and primary.reading and primary.reading.refuses_logins:
            is_refused, evidence = True, [f"The link is down, and {primary} keeps refusing logins"]
        if is_refused:
            cause, summary = "wrong-password", f"{replica} has the wrong password for its primary {primary}."
            advice = "Set masterauth and masteruser to a login of the primary. Do so on all nodes."
        else:
            cause, summary = "replica-link-down", f"{replica} is not connected to its primary {primary}."
            advice = "If this lasts, check the replica's log, masterauth, tls-replication and the network."
        yield Finding(cause, summary, [*evidence, "It receives no writes"], advice, [replica.id])
