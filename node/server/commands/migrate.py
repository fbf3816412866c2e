"""MIGRATE: move keys to another node.

The handler only builds the request and blocks its client. `cluster/migrate.py` protects the keys while the
runtime sends them, and then replies. `cluster/doubt_log.py` explains the keys in doubt.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, KeySpec, KeyUse, one_of, token
from shoal.node.dataset.algorithms.numbers import require_integer
from shoal.node.persistence.restore_keys_payload import MovingKey
from shoal.node.resp.replies import NO_REPLY, CommandError, Reply
from shoal.node.server.cluster.doubt_log import doubts_for
from shoal.node.server.cluster.migrate import NO_KEY, is_member_address, migration_target, peer_address_for
from shoal.node.server.server_session import ServerSession
from shoal.node.server.state.client_state import Blocked, BlockReason
from shoal.node.server.state.effects import MigrateKeys

if TYPE_CHECKING:
    from shoal.cluster.state.node import Node

DEFAULT_TIMEOUT_MS = 1000
_RETRY_MS = 100
_USE = KeyUse.RW | KeyUse.ACCESS | KeyUse.DELETE
_OPERANDS = {b"AUTH": 1, b"AUTH2": 2}
SYNTAX_ERROR = "ERR syntax error"


def _named_key(argv: Sequence[bytes]) -> list[int]:
    """Return the position of the single key argument, unless KEYS is given."""
    return [] if _keys_position(argv) else [3]


def _positions_after_keys(argv: Sequence[bytes]) -> list[int]:
    """Return the positions after KEYS. There are none if a single key is given too, which is an error."""
    position = _keys_position(argv)
    return list(range(position + 1, len(argv))) if position and not argv[3] else []


def _keys_position(argv: Sequence[bytes]) -> int:
    """Return the position of a KEYS option that has keys, or 0. Skips user names and passwords."""
    position = 6  # the options follow host, port, key, database and timeout
    while position < len(argv) - 1:
        keyword = argv[position].upper()
        if keyword == b"KEYS":
            return position
        position += 1 + _OPERANDS.get(keyword, 0)
    return 0


@command(
    "MIGRATE",
    arity=-6,
    flags=Flag.WRITE,
    group="generic",
    since="2.6.0",
    complexity="The cost of DUMP and DEL on the source, plus RESTORE on the target.",
    summary="Moves keys to another server.",
    keys=(
        KeySpec(_USE, 3, search=_named_key),
        KeySpec(_USE | KeyUse.INCOMPLETE, -2, last=-1, keyword=b"KEYS", search=_positions_after_keys),
    ),
    acl={"keyspace", "dangerous"},
    arguments=(
        Arg("host"),
        Arg("port", "integer"),
        one_of(
            "key_or_empty_string",
            Arg("key", "key", key_spec=0),
            Arg("empty_string", "pure-token", token=""),
        ),
        Arg("destination-db", "integer"),
        Arg("timeout", "integer"),
        token("COPY", optional=True, since="3.0.0"),
        token("REPLACE", optional=True, since="3.0.0"),
        one_of(
            "authentication",
            Arg("password", token="AUTH", optional=True, since="4.0.7"),
            Arg(
                "username_password",
                "block",
                token="AUTH2",
                optional=True,
                since="6.0.0",
                arguments=(Arg("username"), Arg("password")),
            ),
            optional=True,
        ),
        Arg("key", "key", token="KEYS", optional=True, multiple=True, key_spec=1, since="3.0.6"),
    ),
    tips=("nondeterministic_output",),
    history=(
        ("3.0.0", "Accepts `COPY` and `REPLACE`."),
        ("3.0.6", "Accepts `KEYS`."),
        ("4.0.7", "Accepts `AUTH`."),
        ("6.0.0", "Accepts `AUTH2`."),
    ),
)
def migrate(
    session: ServerSession,
    host: bytes,
    port: bytes,
    key: bytes,
    destination: bytes,
    timeout: bytes,
    *options: bytes,
) -> Reply:
    if session.in_exec:
        raise CommandError("ERR MIGRATE inside a transaction is not allowed, since it has to wait")
    copy, replace, credentials, keys = _parse_options(key, options)
    target_host = host.decode("latin-1")
    target_port = require_integer(port)
    target_database = require_integer(destination)
    timeout_ms = require_integer(timeout)
    if not keys:
        return NO_KEY
    database = session.db
    if session.keyspace.delays_move(database):
        argv = [b"MIGRATE", host, port, key, destination, timeout, *options]
        session.server.blocked.block(
            session, Blocked(BlockReason.MIGRATE, session.steady_ms + _RETRY_MS, argv)
        )
        return NO_REPLY
    slot = database.slot_of(keys[0])
    existing = (
        database.peek_all(slot, keys)
        if session.is_clustered and not session.server.gates.serves_any_slot  # all keys are in one slot
        else [(key, value) for key in keys if (value := database.peek(key)) is not None]
    )
    # A tombstone is a key in doubt that no longer exists here. If the keys leave with their slot, the target
    # must delete the copy that an earlier attempt may have left.
    slot_target = None if copy or database.index or target_database else _slot_target(session, slot)
    tombstones = () if slot_target is None else _tombstones_among(session, keys)
    if not (existing or tombstones):
        return NO_KEY
    moving = tuple([MovingKey(key, database.remaining_ms(key), value) for key, value in existing])
    # A tool may name the target by its address for clients, which this node may be unable to reach.
    target_host, target_port = peer_address_for(session.server.context, slot, target_host, target_port)
    # `towards` is the slot's target too, but only if it has this address.
    towards = migration_target(session.server.context, slot, target_host, target_port)
    request = MigrateKeys(
        session=session,
        host=target_host,
        port=target_port,
        database=target_database,
        timeout_ms=timeout_ms if timeout_ms > 0 else DEFAULT_TIMEOUT_MS,
        keys=moving,
        started_ms=database.keyspace.now_ms,
        copy=copy,
        replace=replace,
        credentials=credentials,
        towards=towards,
        slot_target=slot_target,
        doubts=b"" if slot_target is None else doubts_for(slot_target, session.server.context, keys),
        tombstones=tombstones,
        # These tombstones delete only a copy that no client has changed on the target.
        conditional=frozenset(filter(session.server.context.keys_in_doubt.is_conditional, tombstones)),
    )
    if slot_target and tombstones and not is_member_address(session.server.context, target_host, target_port):
        # A wrong member would answer MOVED, but a server outside the cluster would delete its own keys.
        request.required_id = slot_target.id
    session.server.blocked.block(session, Blocked(BlockReason.RUNTIME))
    session.server.keys_in_flight.begin(request)
    return NO_REPLY


def _slot_target(session: ServerSession, slot: int) -> Node | None:
    """Return the node to which the slot is migrating, if any."""
    cluster = session.server.context.cluster
    return None if cluster is None else cluster.view.migrating.get(slot)


def _tombstones_among(session: ServerSession, keys: Sequence[bytes]) -> tuple[bytes, ...]:
    """Return those keys that are in doubt and no longer exist."""
    in_doubt = session.server.context.keys_in_doubt
    if not in_doubt.by_slot:
        return ()
    return tuple(key for key in keys if key in in_doubt and session.db.peek(key) is None)


def _parse_options(
    key: bytes, options: tuple[bytes, ...]
) -> tuple[bool, bool, tuple[bytes, ...], list[bytes]]:
    """COPY, REPLACE, the credentials for AUTH, and the keys to move."""
    copy = replace = False
    credentials: tuple[bytes, ...] = ()
    keys = [key]
    position = 0
    while position < len(options):
        keyword = options[position].lower()
        rest = options[position + 1 :]
        if keyword == b"copy":
            copy = True
        elif keyword == b"replace":
            replace = True
        elif keyword == b"auth" and rest:
            credentials = rest[:1]
            position += 1
        elif keyword == b"auth2" and len(rest) > 1:
            credentials = rest[:2]
            position += 2
        elif keyword == b"keys":
            if key:
                raise CommandError(
                    "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string"
                )
            return copy, replace, credentials, list(dict.fromkeys(rest))
        else:
            raise CommandError(SYNTAX_ERROR)
        position += 1
    return copy, replace, credentials, keys
