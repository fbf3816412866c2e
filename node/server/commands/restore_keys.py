"""RESTORE-KEYS: what one Shoal node sends another while a slot moves. Clients have no use for it."""

from __future__ import annotations

from shoal.cluster.slots import key_slot
from shoal.node.commands.registry import COMMANDS, command
from shoal.node.commands.spec import Arg, Flag, KeyUse, block, key_arg, one_key, one_of, token
from shoal.node.dataset.algorithms.numbers import INT64_MAX
from shoal.node.dataset.types.values import Value
from shoal.node.persistence.aof_writer import restoring
from shoal.node.persistence.dump_payload import BUSY_KEY, dump, has_deadlines
from shoal.node.persistence.restore_keys_payload import unpack
from shoal.node.resp.replies import OK, CommandError, Reply
from shoal.node.server.session import Session

OTHER_SLOT = "ERR the keys of RESTORE-KEYS have to be in one hash slot"


@command(
    "RESTORE-KEYS",
    arity=-6,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.ASKING,
    group="server",
    since="7.0.0",
    complexity="As RESTORE, for every key.",
    summary="RESTORE of many keys of a slot being imported; MIGRATE sends it to another Shoal node.",
    keys=one_key(KeyUse.OW | KeyUse.UPDATE),
    arguments=(
        block("key_ttl_value", key_arg(), Arg("ttl", "integer"), Arg("value"), multiple=True),
        one_of("condition", token("REPLACE"), token("KEEP")),
        Arg("checksum"),
    ),
    acl={"keyspace", "dangerous"},
    internal=True,
    permission_of="restore",
)
def restore_keys(session: Session, *words: bytes) -> Reply:
    """All or nothing: an error leaves everything as it was, and the sender goes on key by key.

    The first key stands for all where the command is routed; that the others are in its slot is checked here.
    """
    arriving = unpack(words)
    values, database = arriving.values, session.db
    slot = key_slot(words[0])
    if set(map(key_slot, values)) != {slot}:
        raise CommandError(OTHER_SLOT)
    if session.user.is_limited:
        for key in values:
            session.server.acl.check(session, COMMANDS[b"restore"], (b"RESTORE", key))
    there = [key for key in database.among(slot, values) if database.peek(key) is not None]
    arrivals = session.server.imported_keys
    if there and not (arriving.replace or arrivals.are_unchanged(slot, there)):
        raise CommandError(BUSY_KEY)
    for key in there:
        database.delete(key)
    database.add_all(slot, values)
    for key, ttl_ms in arriving.ttls_ms.items():
        database.set_expiry(key, min(session.now_ms + ttl_ms, INT64_MAX))
    for key in values:
        database.changed(key, "restore")
    arrivals.note(slot, values)
    if session.server.propagation.is_wanted:
        _tell_of(session, values)
    return OK


def _tell_of(session: Session, values: dict[bytes, Value]) -> None:
    """Replicas and the log hear of each key as of a RESTORE, if every reader knows what that carries."""
    for key, value in values.items():
        if session.keyspace.restores_as_commands and has_deadlines(value):
            for words in restoring(key, value, session.db.expiry(key)):
                session.propagate(*words)
            continue
        expiry = session.db.expiry(key) or 0
        session.propagate(b"RESTORE", key, b"%d" % expiry, dump(value), b"REPLACE", b"ABSTTL")
