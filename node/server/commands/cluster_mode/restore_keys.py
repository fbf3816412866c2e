"""RESTORE-KEYS: the internal command with which Shoal nodes migrate keys in batches."""

from __future__ import annotations

from functools import partial

from shoal.cluster.slots import key_slot
from shoal.node.commands.call import Preparation
from shoal.node.commands.generic.objects import require_room
from shoal.node.commands.registry import COMMANDS
from shoal.node.dataset.algorithms.numbers import INT64_MAX
from shoal.node.dataset.types.values import Value
from shoal.node.persistence.aof_writer import restoring
from shoal.node.persistence.dump_payload import (
    BUSY_KEY,
    dump,
    dumps_in_steps,
    has_deadlines,
    read_in_steps,
    seal,
    takes_long,
    version_for,
)
from shoal.node.persistence.restore_keys_payload import unpack
from shoal.node.resp.replies import OK, CommandError, Reply
from shoal.node.server.cluster.doubt_log import may_be_outdated
from shoal.node.server.server_session import ServerSession
from shoal.node.server.state.leaving_keys import check_none_leaving

OTHER_SLOT = "ERR the keys of RESTORE-KEYS have to be in one hash slot"


def restore_keys(session: ServerSession, *args: bytes) -> Reply:
    """Restore all keys or none. After an error, the sender retries them one by one.

    Routing uses only the first key, so this function checks that the others are in the same slot.
    """
    # The sender deletes its keys when it gets the reply, so that waits until our replicas have them.
    session.hold_import_reply()
    if session.can_wait and any(map(takes_long, args[2::3])):
        return session.run_in_steps(_prepare(session, args))
    return _restore(session, args, {})


def _prepare(session: ServerSession, args: tuple[bytes, ...]) -> Preparation:
    """Decode the large values in steps, and return the function that then restores all keys."""
    decoded = {}
    for key, body in _bodies(args).items():
        if takes_long(body):
            decoded[key] = yield from read_in_steps(body)
    return partial(_restore, session, args, decoded)


def _bodies(args: tuple[bytes, ...]) -> dict[bytes, bytes]:
    """Return the encoded value of each key. The arguments come in triples of key, TTL and value."""
    return dict(zip(args[::3], args[2::3], strict=False))


def _restore(session: ServerSession, args: tuple[bytes, ...], decoded: dict[bytes, Value]) -> Reply:
    """Check all arriving keys, and then store them. `decoded` has the values that `_prepare` has read.

    Without REPLACE, an existing key is an error, unless it came from this import and is unchanged since.
    """
    arriving = unpack(args, decoded)
    values = arriving.values
    database = session.db
    slot = key_slot(args[0])
    if set(map(key_slot, values)) != {slot}:
        raise CommandError(OTHER_SLOT)
    if session.user.is_limited:
        for key in values:
            session.server.acl.check(session, COMMANDS[b"restore"], (b"RESTORE", key))
    check_none_leaving(session.server.gates, values)  # a key that is sent alone waits instead
    existing = [key for key in values if database.peek(key) is not None]
    arrivals = session.server.imported_keys
    if existing and not (arriving.replace or arrivals.are_unchanged(slot, existing)):
        raise CommandError(BUSY_KEY)
    # This node owns the slot, and the arriving key may be the old copy that its own unanswered MIGRATE left.
    if not arriving.replace and may_be_outdated(session.server.context, slot, values):
        raise CommandError(BUSY_KEY)
    require_room(session, values, sum(map(len, args)))  # a small payload may expand far beyond `maxmemory`
    for key in existing:
        database.delete(key)
    for key, value in values.items():
        database.set(key, value)
    for key, ttl_ms in arriving.ttls_ms.items():
        database.set_expiry(key, min(session.now_ms + ttl_ms, INT64_MAX))
    for key in values:
        database.changed(key, "restore")
    arrivals.record(slot, values)  # so that they may come again, if the sender misses the reply
    if session.server.propagation.is_wanted:
        _propagate(session, values, _bodies(args))
    return OK


def _propagate(session: ServerSession, values: dict[bytes, Value], bodies: dict[bytes, bytes]) -> None:
    """Propagate each key as a RESTORE, or as plain commands if a reader might not know its encoding."""
    for key, value in values.items():
        # Redis and Valkey each read only their own encoding of a hash with expiring fields.
        if session.keyspace.restores_as_commands and has_deadlines(value):
            for argv in restoring(key, value, session.db.expiry(key)):
                session.propagate(*argv)
            continue
        expiry = session.db.expiry(key) or 0
        # A value that is slow to encode goes on as it came, with the footer of a DUMP payload.
        payload = seal(bodies[key], version_for(value)) if dumps_in_steps(value) else dump(value)
        session.propagate(b"RESTORE", key, b"%d" % expiry, payload, b"REPLACE", b"ABSTTL")
