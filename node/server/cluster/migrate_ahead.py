"""`cluster-migrate-ahead`: MIGRATE takes extra keys along when its client is emptying a slot.

A resharding tool lists a few keys with CLUSTER GETKEYSINSLOT, migrates them, and repeats this thousands of
times. Round trips take most of the time. A client that migrates exactly the listed keys to the slot's target
is evidently emptying the slot. So more of its keys are sent at once, and the tool finds fewer left.

To other clients this looks like a faster tool: they get ASK for a key that has left, as for any open slot.
Extra keys stay behind if one of them exists on the target, or if the target is not a Shoal node. They move
when they are named. A client that chooses its keys in any other way moves only those.
"""

from __future__ import annotations

from shoal.cluster.view import Node
from shoal.node.dataset.types.sizes import value_bytes
from shoal.node.persistence.restore_keys_payload import MovingKey
from shoal.node.server.context import ServerContext
from shoal.node.server.session import Session

MAX_KEYS = 256
MAX_BYTES = 128 * 1024
"""The limits on the extra keys of one MIGRATE, which keep turns short on both nodes."""
REMEMBERED_SLOTS = 256
"""How many slots a client may list before it migrates the first of them."""
_SAMPLES = 5


def record_listed(session: Session, slot: int, keys: list[bytes]) -> None:
    """Remember a reply to CLUSTER GETKEYSINSLOT."""
    if session.listed is None or len(session.listed) >= REMEMBERED_SLOTS:
        session.listed = {}
    session.listed[slot] = keys


def migration_target(context: ServerContext, slot: int, host: str, port: int) -> Node | None:
    """The node at this address, if the slot is migrating to it."""
    towards = context.cluster.view.migrating.get(slot) if context.cluster is not None else None
    is_there = towards is not None and host == towards.ip and port in (towards.tcp_port, towards.tls_port)
    return towards if is_there else None


def is_emptying(context: ServerContext, session: Session, slot: int, keys: list[bytes]) -> bool:
    """Whether this MIGRATE to the target of an open slot is a step in emptying it."""
    if not context.config.cluster_migrate_ahead or session.listed is None:
        return False
    return session.listed.pop(slot, None) == keys


def keys_along(
    context: ServerContext, session: Session, slot: int, named: list[bytes]
) -> tuple[MovingKey, ...]:
    """Choose the extra keys."""
    database = session.db
    if database.count_in_slot(slot) <= len(named):
        return ()
    # Start where the next GETKEYSINSLOT would, so that no holes are left in the table.
    _cursor, candidates = database.scan_slot(slot, 0, MAX_KEYS + len(named))
    left = set(named) | context.gates.migrating_keys
    along: list[MovingKey] = []
    size = 0
    for key, value in database.peek_all(slot, [key for key in candidates if key not in left][:MAX_KEYS]):
        size += len(key) + value_bytes(value, _SAMPLES)
        if size > MAX_BYTES:
            break
        along.append(MovingKey(key, database.remaining_ms(key), value))
    return tuple(along)
