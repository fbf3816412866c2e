"""The CLUSTER subcommands that change membership, roles and epochs.

Each parses its arguments into a request for the cluster's state machine, which checks it and gives the reply.
"""

from __future__ import annotations

from shoal.cluster.effects import Level
from shoal.cluster.events import (
    BumpEpoch,
    Failover,
    FailoverMode,
    Forget,
    Leave,
    Meet,
    Replicate,
    Reset,
    SetConfigEpoch,
)
from shoal.node.dataset.algorithms.numbers import parse_integer, require_integer
from shoal.node.resp.replies import OK, CommandError, Reply
from shoal.node.server.cluster.decommission import decommission
from shoal.node.server.commands.cluster_mode.cluster import cluster_of
from shoal.node.server.server_session import ServerSession


def cluster_meet(session: ServerSession, ip: bytes, port: bytes, *bus_port: bytes) -> Reply:
    """CLUSTER MEET: introduce this node to another, which merges their clusters."""
    cluster = cluster_of(session)
    if len(bus_port) > 1:
        raise CommandError("ERR wrong number of arguments for 'cluster|meet' command")
    number = parse_integer(port)
    if number is None:
        raise CommandError(f"ERR Invalid base port specified: {port.decode('utf-8', 'replace')}")
    bus_number = parse_integer(bus_port[0]) if bus_port else None
    if bus_port and bus_number is None:
        raise CommandError(f"ERR Invalid bus port specified: {bus_port[0].decode('utf-8', 'replace')}")
    return cluster.request(Meet(ip.decode("latin-1"), number, bus_number))


def cluster_forget(session: ServerSession, node_id: bytes) -> Reply:
    return cluster_of(session).request(Forget(node_id.decode("latin-1")))


def cluster_leave(session: ServerSession, *options: bytes) -> Reply:
    """CLUSTER LEAVE [CANCEL]: retire this node once others have taken over its work, or cancel that."""
    cluster = cluster_of(session)
    if [option.lower() for option in options] not in ([], [b"cancel"]):
        raise CommandError("ERR syntax error")
    return cluster.request(Leave(is_leaving=not options))


def cluster_replicate(session: ServerSession, node_id: bytes) -> Reply:
    return cluster_of(session).request(Replicate(node_id.decode("latin-1")))


def cluster_failover(session: ServerSession, *options: bytes) -> Reply:
    """CLUSTER FAILOVER [FORCE | TAKEOVER]: make this replica take over from its primary.

    In the replication stream, the command counts only with `REPLICAID id`, and only for that replica.
    """
    cluster = cluster_of(session)
    successor = None
    if session.is_replay and len(options) >= 2 and options[-2].lower() == b"replicaid":
        successor = options[-1]
        options = options[:-2]
    modes = {(): FailoverMode.NORMAL, (b"force",): FailoverMode.FORCE, (b"takeover",): FailoverMode.TAKEOVER}
    mode = modes.get(tuple(option.lower() for option in options))
    if mode is None:
        raise CommandError("ERR syntax error")
    if successor is None and session.is_replay:
        return OK  # Valkey 9 propagates its own takeover if that has deleted the keys of an import
    if successor is None:
        return cluster.request(Failover(mode))
    # The primary is shutting down (see handover.py). An error reply would be reported as lost data.
    if successor == cluster.view.myself.id.encode():
        try:
            cluster.request(Failover(mode))
        except CommandError as error:
            session.server.context.log(Level.WARNING, f"Cannot take over as the primary asks: {error}")
    return OK


def cluster_reset(session: ServerSession, *options: bytes) -> Reply:
    """CLUSTER RESET [HARD | SOFT]: forget the cluster. `HARD REDIRECT` decommissions this node instead."""
    cluster = cluster_of(session)
    args = tuple(option.lower() for option in options)
    server = session.server
    if args == (b"hard", b"redirect"):
        decommission(server.context, cluster, server.shared_state)
        return OK
    if args not in ((), (b"hard",), (b"soft",)):
        raise CommandError("ERR syntax error")
    reply = cluster.request(Reset(hard=args == (b"hard",)))
    # The users, functions and directives that the cluster shared become this node's local ones.
    server.shared_state.leave_cluster()
    return reply


def cluster_bumpepoch(session: ServerSession) -> Reply:
    return cluster_of(session).request(BumpEpoch())


def cluster_set_config_epoch(session: ServerSession, epoch: bytes) -> Reply:
    cluster = cluster_of(session)
    number = require_integer(epoch)
    if number < 0:
        raise CommandError(f"ERR Invalid config epoch specified: {number}")
    return cluster.request(SetConfigEpoch(number))


def cluster_saveconfig(session: ServerSession) -> Reply:
    return cluster_of(session).save()
