"""The replication commands that operators and replicas send."""

from __future__ import annotations

from shoal.cluster.routing import sole_owner
from shoal.cluster.state.markers import parse_term
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, RunsOn, block, one_of, token
from shoal.node.dataset.algorithms.numbers import parse_integer, require_integer
from shoal.node.replication.psync_client import (
    EXPECTS_PRIMARY,
    EXPECTS_SHARD,
    HAS_ANCESTRY,
    HAS_DATABASES,
    HAS_FALLBACK,
    HAS_STAMP,
    HAS_WHOLE_DATABASES,
    PROMISED_TERM,
    READS_FORK,
    TRIES_LOGIN,
    LinkState,
)
from shoal.node.replication.timeline import STAMP, parse_timeline
from shoal.node.resp.replies import NO_REPLY, OK, CommandError, Reply, Status
from shoal.node.server.cluster.single_shard.outside_primary import check_may_follow
from shoal.node.server.cluster.single_shard.sentinel_view import known_view
from shoal.node.server.replication.failover import FailoverState
from shoal.node.server.server_session import ServerSession
from shoal.node.server.writes.replica import Replica

_NOT_AN_INTEGER = "ERR value is not an integer or out of range"
_ADMIN = Flag.ADMIN | Flag.NOSCRIPT | Flag.STALE | Flag.NO_ASYNC_LOADING
_SYNC = Flag.ADMIN | Flag.NOSCRIPT | Flag.NO_ASYNC_LOADING | Flag.NO_MULTI
_PRIMARY = one_of(
    "args",
    block("host-port", Arg("host"), Arg("port", "integer")),
    block("no-one", token("NO"), token("ONE")),
)

# --- operators -----------------------------------------------------------------------------------------


@command(
    "REPLICAOF",
    arity=3,
    flags=_ADMIN,
    group="server",
    since="5.0.0",
    complexity="O(1)",
    summary="Makes this server a replica of another, or a primary.",
    arguments=(_PRIMARY,),
    runs_on=RunsOn.USUAL_PORT,
)
def replicaof(session: ServerSession, host: bytes, port: bytes) -> Reply:
    server = session.server
    is_no_one = host.lower() == b"no" and port.lower() == b"one"
    if server.cluster is not None:
        # In a cluster, only the primary of a single shard may follow a server outside it.
        check_may_follow(server.context, is_no_one=is_no_one)
    if server.replication.failover.state is not FailoverState.NONE:
        raise CommandError("ERR REPLICAOF not allowed while failing over.")
    if is_no_one:
        server.become_primary()
        return OK
    if session.is_replica_link:
        raise CommandError("ERR Command is not valid when client is a replica.")
    number = parse_integer(port)
    if number is None or not 0 <= number <= 65535:
        raise CommandError("ERR Invalid master port")
    name = host.decode("utf-8", "surrogateescape")
    primary_link = server.replication.primary_link
    if primary_link is not None and (primary_link.host, primary_link.port) == (name, number):
        return Status(b"OK Already connected to specified master")
    server.follow_primary(name, number)
    # The next full sync is then expected to bring another dataset (see `replication/last_copy.py`).
    server.replication.last_copy.is_redirected = True
    return OK


@command(
    "SLAVEOF",
    arity=3,
    flags=_ADMIN,
    group="server",
    since="1.0.0",
    complexity="O(1)",
    summary="Makes this server a replica of another, or a primary.",
    arguments=(_PRIMARY,),
    deprecated_since="5.0.0",
    replaced_by="`REPLICAOF`",
    runs_on=RunsOn.USUAL_PORT,
)
def slaveof(session: ServerSession, host: bytes, port: bytes) -> Reply:
    return replicaof(session, host, port)


@command(
    "FAILOVER",
    arity=-1,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.STALE,
    group="server",
    since="6.2.0",
    complexity="O(1)",
    summary="Hands this primary's role to a replica once that replica has caught up.",
    arguments=(
        block(
            "target",
            Arg("host"),
            Arg("port", "integer"),
            token("FORCE", optional=True),
            token="TO",
            optional=True,
        ),
        token("ABORT", optional=True),
        Arg("milliseconds", "integer", token="TIMEOUT", optional=True),
    ),
    runs_on=RunsOn.USUAL_PORT,
)
def failover(session: ServerSession, *options: bytes) -> Reply:
    server = session.server
    if server.cluster is not None:
        raise CommandError("ERR FAILOVER not allowed in cluster mode. Use CLUSTER FAILOVER command instead.")
    current = server.replication.failover
    if [keyword.lower() for keyword in options] == [b"abort"]:
        if current.state is FailoverState.NONE:
            raise CommandError("ERR No failover in progress.")
        current.abort("Failover manually aborted")
        return OK
    target, timeout_ms, force = _failover_options(list(options))
    if current.state is not FailoverState.NONE:
        raise CommandError("ERR FAILOVER already in progress.")
    if not server.is_primary:
        raise CommandError("ERR FAILOVER is not valid when server is a replica.")
    if not server.replication.stream.attached:
        raise CommandError("ERR FAILOVER requires connected replicas.")
    if force and (target is None or timeout_ms is None):
        raise CommandError("ERR FAILOVER with force option requires both a timeout and target HOST and IP.")
    if target is not None:
        current.check_target(target)
    current.begin(target, timeout_ms, force=force, in_exec=session.in_exec)
    return OK


def _failover_options(args: list[bytes]) -> tuple[tuple[str, int] | None, int | None, bool]:
    """Return the target, the timeout in milliseconds, and whether FORCE was given."""
    target = None
    timeout_ms = None
    force = False
    while args:
        option = args.pop(0).lower()
        if option == b"timeout" and args and timeout_ms is None:
            timeout_ms = require_integer(args.pop(0))
            if timeout_ms <= 0:
                raise CommandError("ERR FAILOVER timeout must be greater than 0")
        elif option == b"to" and len(args) >= 2 and target is None:
            host = args.pop(0)
            port = require_integer(args.pop(0))
            target = (host.decode("utf-8", "surrogateescape"), port)
        elif option == b"force" and not force:
            force = True
        else:
            raise CommandError("ERR syntax error")
    return target, timeout_ms, force


# --- clients -------------------------------------------------------------------------------------------


@command(
    "ROLE",
    arity=1,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.FAST,
    group="server",
    since="2.8.12",
    complexity="O(1)",
    summary="Returns this server's role and offset, with its primary or its replicas.",
    acl={"admin", "dangerous"},
    runs_on=RunsOn.ANY_SHARD,
)
def role(session: ServerSession) -> Reply:
    if session.is_on_sentinel_port:
        view = known_view(session.server.context)
        name = session.server.config.cluster_sentinel_name
        # A Sentinel lists its primaries. This node knows one if a single primary owns all slots.
        return [b"sentinel", [name.encode()] if view is not None and sole_owner(view) else []]
    replication = session.server.replication
    primary_link = replication.primary_link
    offset = replication.history.offset
    if primary_link is not None:
        state = replication.reported_link_state
        shown = offset if state is LinkState.CONNECTED else -1
        return [
            b"slave",
            primary_link.host.encode(),
            primary_link.port,
            state.value.encode(),
            shown,
        ]
    replicas: list[Reply] = [
        [replica.host.encode(), b"%d" % replica.port, b"%d" % replica.acked_offset]
        for replica in replication.stream.attached
        if replica.is_online
    ]
    return [b"master", offset, replicas]


# --- replicas ------------------------------------------------------------------------------------------


@command(
    "PSYNC",
    arity=-3,
    flags=_SYNC,
    group="server",
    since="2.8.0",
    complexity="O(N) for N bytes sent.",
    summary="Starts replication with a partial resync if possible, or else a full sync.",
    arguments=(Arg("replicationid"), Arg("offset", "integer")),
    runs_on=RunsOn.USUAL_PORT,
)
def psync(session: ServerSession, replid: bytes, offset: bytes, *request: bytes) -> Reply:
    if session.is_replica_link:
        return NO_REPLY
    replication = session.server.replication
    name = replid.decode("latin-1")
    if request and request[0].lower() == b"failover":
        # PSYNC FAILOVER comes from our primary, which hands its role to this node in a FAILOVER.
        replication.take_over(name)
    number = parse_integer(offset)
    if number is None:
        replication.psync_server.log_wrong_offset(session)
        raise CommandError(_NOT_AN_INTEGER)
    session.server.scripts.functions.refresh()
    replication.psync_server.psync(session, name, number)
    return NO_REPLY


@command(
    "SYNC",
    arity=1,
    flags=_SYNC,
    group="server",
    since="1.0.0",
    complexity="O(N) for a dataset of N bytes.",
    summary="Starts replication with a full sync, for replicas that lack PSYNC.",
    runs_on=RunsOn.USUAL_PORT,
)
def sync(session: ServerSession) -> Reply:
    if not session.is_replica_link:
        session.server.scripts.functions.refresh()
        session.server.replication.psync_server.sync(session)
    return NO_REPLY


@command(
    "REPLCONF",
    arity=-1,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.ALLOW_BUSY,
    group="server",
    since="3.0.0",
    complexity="O(1)",
    summary="Exchanges capabilities and offsets between a replica and its primary.",
    internal=True,
    runs_on=RunsOn.USUAL_PORT,
)
def replconf(session: ServerSession, *args: bytes) -> Reply:
    if len(args) % 2:
        raise CommandError("ERR syntax error")
    replication = session.server.replication
    for option, value in zip(args[::2], args[1::2], strict=True):
        name = option.lower()
        if name == b"getack":  # its argument may be one of Shoal's own records
            wants_ack = session.is_replay and session.server.context.records.apply(value)
            if wants_ack and replication.primary_link is not None:
                replication.primary_link.acknowledge()
            return NO_REPLY
        # A trial login asks whether this user could replicate.
        if (name, value) == (b"capa", TRIES_LOGIN) and (entry := session.server.table.look_up([b"psync"])):
            session.server.acl.check(session, entry.spec, [b"psync", b"?", b"-1"])
        replica = replication.psync_server.replica_of(session)
        if name == b"ack":
            offset = parse_integer(value)
            # FACK gives the offset that the replica has fsynced, and MARKER the last marker that it has.
            if args[2:3] and args[2].lower() == b"fack":
                replica.synced_offset = parse_integer(args[3]) or 0
            if session.is_replica_link and offset is not None:  # `native/acknowledgments.pyx` does the same
                if session.server.durable is not None and args[-2] == b"MARKER":
                    session.server.durable.acknowledge(replica, parse_integer(args[-1]) or 0)
                replication.acknowledge(replica, offset)
            return NO_REPLY
        _set_replica_option(replica, name, value, option)
    return OK


def _set_replica_option(replica: Replica, name: bytes, value: bytes, option: bytes) -> None:
    """Record one option of REPLCONF. `name` is `option` in lower case. Unknown capabilities are ignored.

    Shoal's replicas also send facts about themselves as capabilities, because other primaries ignore those.
    `node/replication/psync_client.py` explains each.
    """
    if name == b"listening-port":
        replica.port = require_integer(value)
    elif name == b"ip-address":
        if len(value) > 255:
            raise CommandError("ERR REPLCONF ip-address provided by replica instance is too long")
        replica.host = value.decode("latin-1")
    elif name == b"capa":
        replica.knows_end_mark |= value.lower() == b"eof"
        replica.knows_second_id |= value.lower() == b"psync2"
        replica.is_shoal |= value.lower() == READS_FORK
        replica.has_whole_databases |= value.lower() == HAS_WHOLE_DATABASES
        if value.startswith(EXPECTS_PRIMARY):
            replica.expected_primary = _node_id(value.removeprefix(EXPECTS_PRIMARY))
        elif value.startswith(EXPECTS_SHARD):
            replica.expected_shard = value.removeprefix(EXPECTS_SHARD).decode("latin-1")
        elif value.startswith(HAS_STAMP):
            replica.timeline = parse_timeline({STAMP: value.removeprefix(HAS_STAMP)})
        elif value.startswith(HAS_ANCESTRY):
            replica.ancestry = value.removeprefix(HAS_ANCESTRY)
        elif value.startswith(HAS_FALLBACK):
            replid, _, offset = value.removeprefix(HAS_FALLBACK).partition(b":")
            replica.fallback = replid.decode("latin-1"), require_integer(offset)
        elif value.startswith(HAS_DATABASES):
            replica.cluster_databases = require_integer(value.removeprefix(HAS_DATABASES))
        elif value.startswith(PROMISED_TERM):
            try:
                replica.term = parse_term(value.removeprefix(PROMISED_TERM).decode("latin-1"))
            except ValueError:
                raise CommandError("ERR Invalid term") from None
    elif name == b"set-cluster-node-id":
        replica.node_id = _node_id(value)
    elif name == b"rdb-only":
        replica.wants_snapshot_only = require_integer(value) == 1
    elif name == b"rdb-no-delay":
        replica.skips_delay = require_integer(value) == 1
    elif name == b"rdb-filter-only":
        parts = value.split()
        if any(part.lower() != b"functions" for part in parts):
            shown = value.decode("utf-8", "replace")
            raise CommandError(f"ERR Unsupported rdb-filter-only option: {shown}")
        replica.wants_data = False
        replica.wants_functions = bool(parts)
    elif name == b"version":
        # Only Shoal and Valkey 8.0 or later send this option.
        replica.knows_open_slots = True
        replica.valkey_version = tuple(int(part) for part in value.split(b".") if part.isdigit())
    else:
        raise CommandError(f"ERR Unrecognized REPLCONF option: {option.decode('utf-8', 'replace')}")


def _node_id(value: bytes) -> str:
    if len(value) != 40 or not value.isalnum():
        raise CommandError("ERR Invalid node ID")
    return value.decode()
