"""CLUSTER SYNCSLOTS: the requests that one side of a slot migration sends to the other.

After ESTABLISH, the connection's commands bypass the dispatcher (`cluster/migration/importer.py`).

A set of slots is an integer with one bit for each.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from shoal.cluster.slot_owners.handoffs import slots_in_stages
from shoal.cluster.slot_sets import slots_of
from shoal.cluster.state.handoff_state import Stage
from shoal.cluster.state.node import Node
from shoal.node.commands.options import SYNTAX_ERROR, parse_int32
from shoal.node.resp.replies import NO_REPLY, OK, CommandError, Reply, Status
from shoal.node.server.cluster.doubt_log import INHERIT
from shoal.node.server.cluster.migration import protocol
from shoal.node.server.cluster.migration.importer import LACKS_REPLICAS
from shoal.node.server.cluster.migration.transfer import has_syncing_replica, lacks_replicas_to_write
from shoal.node.server.commands.cluster_mode import foreign_migrations
from shoal.node.server.commands.cluster_mode.cluster import cluster_of
from shoal.node.server.commands.cluster_mode.cluster_migration import (
    check_can_export,
    check_can_migrate,
    find_target,
    migrations_of,
    take_ranges,
)
from shoal.node.server.server_session import ServerSession
from shoal.node.server.state.link_proof import require_member
from shoal.support.error_codes import ErrorCode, append_code, split_code
from shoal.support.error_texts import KnownError


class _Request(NamedTuple):
    sender: str
    name: str
    slots: int


def cluster_syncslots(session: ServerSession, kind: bytes, *args: bytes) -> Reply:
    """Handle a request from the other side of a slot migration, or a replayed record of one.

    ESTABLISH starts an import on this connection. EXPORT asks this node to start an export to the sender.
    OUTCOME comes from a source that got no answer to its handoff, and asks whether we will never take the
    slots. CAPA carries the keys in doubt that a MIGRATE sends ahead.
    """
    if session.is_replay:
        return _follow(session, kind.upper(), args)
    migrations = migrations_of(session)
    view = cluster_of(session).view
    match kind.upper():
        case protocol.ESTABLISH if not session.in_exec:
            return _establish(session, args)
        case protocol.CAPA if len(args) == 2 and args[0] == INHERIT[-1] and not session.in_exec:
            return _inherit_doubts(session, args[1])
        case protocol.EXPORT:
            return _export(session, _parse_from_member(session, args))
        case protocol.OUTCOME:
            sender, name, slots = _parse_from_member(session, args)
            # The source keeps its copy until this node has saved a snapshot with the slots.
            if migrations.is_saving(name):
                return Status(
                    protocol.CANNOT_SAVE if migrations.jobs[name].disk_obstacle else protocol.SAVING
                )
            source = view.nodes.get(sender)
            is_refused = source is not None and migrations.refuse(name, slots, source)
            return Status(
                protocol.reply_from(view.myself.id, protocol.REFUSED) if is_refused else protocol.PENDING
            )
    raise CommandError("ERR CLUSTER SYNCSLOTS should only be used by slot migration clients")


def _inherit_doubts(session: ServerSession, text: bytes) -> Reply:
    """Adopt the doubts that MIGRATE sends ahead of its keys. Like those, they wait during a pause."""
    migrations = migrations_of(session)
    if migrations.is_suspended:
        migrations.retry_soon(session, [*INHERIT, text])
        return NO_REPLY
    try:
        session.server.doubt_log.inherit(text)
    except ValueError:
        raise CommandError(SYNTAX_ERROR) from None
    return OK


def _export(session: ServerSession, request: _Request) -> Reply:
    """Start the export that a target asks for. A retry has the name of the attempt that has failed."""
    migrations = migrations_of(session)
    earlier = migrations.jobs.get(request.name)
    if earlier in migrations.running or request.name in migrations.journal.handoffs:
        raise _refusal("ERR A slot migration with this name has not ended", ErrorCode.NOT_READY)
    if earlier is not None and not earlier.awaits_retry:
        reason = earlier.message or earlier.state.name.lower()
        raise _refusal(f"ERR This slot migration has ended: {reason}", ErrorCode.FAILED)
    check_can_export(session, request.slots)
    try:
        target = find_target(cluster_of(session).view, request.sender.encode())
    except CommandError as error:  # our view may be behind
        raise _refusal(str(error), ErrorCode.NOT_READY) from None
    job = migrations.start_export(request.slots, target, name=request.name)
    job.may_retry = True
    job.retries = 0 if earlier is None else earlier.retries + 1
    return OK


def _establish(session: ServerSession, args: tuple[bytes, ...]) -> Reply:
    """Accept a source's request to import slots on this connection, or raise CommandError.

    A trailing `DATABASES n` says that whole databases below `n` move with the slots.
    """
    migrations = migrations_of(session)
    has_homes = args[-2:-1] == (protocol.DATABASES,)
    request = _parse_from_member(session, args[:-2] if has_homes else args)
    databases = parse_int32(args[-1]) if has_homes else 1
    try:
        source = _admit(session, request, databases)
    except CommandError as refusal:
        if not KnownError.REPLICA_IS_SYNCING.matches(refusal):
            reason, code = split_code(str(refusal).removeprefix("ERR "))
            migrations.fail_import(request.name, reason, code or ErrorCode.FAILED)
        raise
    if source is None:
        migrations.retry_soon(session, [b"CLUSTER", b"SYNCSLOTS", protocol.ESTABLISH, *args])
        return NO_REPLY
    migrations.establish(session, request.name, request.slots, source, databases)
    return Status(protocol.reply_from(cluster_of(session).view.myself.id, protocol.OK_FROM_SHOAL))


def _admit(session: ServerSession, request: _Request, databases: int) -> Node | None:
    """Return the source if its import may start, or None if the request must wait. Raises CommandError.

    An obstacle that may pass is awaited until the connection is half a node timeout old.
    """
    view = cluster_of(session).view
    try:
        check_can_migrate(view, request.slots)
    except CommandError as error:  # a failover or another tool has come between
        raise _refusal(str(error), ErrorCode.NOT_READY) from None
    if databases > 1 and (lack := _lack_of_databases(session, databases)):
        raise _refusal(f"ERR Target node cannot take database {databases - 1}. {lack}", ErrorCode.FAILED)
    source = view.nodes.get(request.sender)
    if source is None or source.is_myself:
        raise _refusal("ERR Target node does not know the source node", ErrorCode.NOT_READY)
    if obstacle := _transient_obstacle(session, source, request.slots):
        if session.steady_ms - session.created_ms > session.server.config.cluster_node_timeout // 2:
            raise _refusal(f"ERR Target node {obstacle}", ErrorCode.NOT_READY)
        return None
    _check_has_no_keys(session, request.slots)
    return source


def _refusal(text: str, code: ErrorCode) -> CommandError:
    """Build an error reply to the other side, which acts on its code or passes it on to the tool."""
    return CommandError(append_code(text, code))


def _lack_of_databases(session: ServerSession, databases: int) -> str:
    """Why this node cannot import databases up to number `databases - 1`, or an empty string."""
    if databases > 1 + len(session.keyspace.whole_databases):
        return f"It needs cluster-whole-databases yes and cluster-databases {databases} or more"
    return migrations_of(session).journal.why_databases_cannot_move()


def _check_has_no_keys(session: ServerSession, slots: int) -> None:
    """Raise CommandError if this node already has keys that belong to these slots.

    They may be the only copies, and a failed import would delete them.
    """
    database_zero, *whole_databases = session.keyspace.moving_with(slots)
    for slot in slots_of(slots):
        if database_zero.count_in_slot(slot):
            raise _refusal(
                f"ERR Target node has keys in slot {slot}; run shoal fix --search-multiple-owners",
                ErrorCode.FAILED,
            )
    for database in whole_databases:
        if len(database):
            raise _refusal(
                f"ERR Target node has keys in database {database.index} (home slot {database.home_slot})",
                ErrorCode.FAILED,
            )


def _transient_obstacle(session: ServerSession, source: Node, slots: int) -> str:
    """Why an import cannot start now, although it may in a moment."""
    migrations = migrations_of(session)
    view = cluster_of(session).view
    if slots & ~source.slot_bits:
        return "does not agree about current slot ownership"
    if slots & slots_in_stages(view, *Stage):
        return "has another migration of these slots"
    if len(view.myself.replicas) < session.server.config.cluster_durable_replicas:
        return "has fewer replicas than cluster-durable-replicas"
    context = session.server.context
    if has_syncing_replica(context, migrations.journal):
        if not source.is_other_server:  # Valkey would not ask again, so its import waits at a later step
            return f"is not ready. {protocol.WAITING_FOR_SYNC}"
    elif not migrations.journal.has_all_replicas:
        return "has a replica that is not in sync"
    elif lacks_replicas_to_write(context):
        return LACKS_REPLICAS
    return "is paused" if migrations.is_suspended else ""


def _follow(session: ServerSession, kind: bytes, args: tuple[bytes, ...]) -> Reply:
    """Apply a record of Redis or Valkey. Valkey also propagates messages that concern only the primary."""
    if kind == protocol.ESTABLISH:
        request = _parse(args)
        foreign_migrations.begin_valkey_import(session.server, request.name, request.slots)
    elif kind == protocol.FINISH:
        foreign_migrations.end_valkey_import(session.server, args)
    elif kind == b"CONF":
        for option, value in zip(args[::2], args[1::2], strict=False):
            if option.upper() == b"ASM-TASK":
                foreign_migrations.set_redis_task(session.server, value)
    return OK


def _parse_from_member(session: ServerSession, args: tuple[bytes, ...]) -> _Request:
    """Parse a request. Raises CommandError unless its connection counts as that of a cluster member."""
    request = _parse(args)
    require_member(session.server.context, session)
    return request


def _parse(args: tuple[bytes, ...]) -> _Request:
    """Parse `SOURCE id` or `TARGET id`, `NAME name` and `SLOTSRANGE first last ...` in any order."""
    ids = {}
    slots = 0
    while args:
        if len(args) > 1 and re.fullmatch(rb"[0-9a-z]{40}", args[1]):
            ids[args[0].upper()] = args[1].decode()
            args = args[2:]
        else:
            slots, args = take_ranges(args)
    sender = ids.get(b"SOURCE") or ids.get(b"TARGET")
    if not (sender and slots and b"NAME" in ids):
        raise CommandError(SYNTAX_ERROR)
    return _Request(sender, ids[b"NAME"], slots)
