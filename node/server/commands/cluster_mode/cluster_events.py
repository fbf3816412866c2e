"""CLUSTER EVENTS, which only Shoal has."""

from __future__ import annotations

from shoal.cluster.slot_sets import ranges_of
from shoal.node.commands.options import SYNTAX_ERROR
from shoal.node.dataset.algorithms.numbers import require_integer
from shoal.node.resp.replies import CommandError, Reply
from shoal.node.server.commands.cluster_mode.cluster import cluster_of
from shoal.node.server.server_session import ServerSession


def cluster_events(session: ServerSession, cursor: bytes = b"0", *surplus: bytes) -> Reply:
    """Return the entries of this node's cluster history that were added or repeated after `cursor`.

    Times are given as ages, which stay true if a clock is wrong or has been corrected.
    """
    history = cluster_of(session).machine.history
    now_ms = session.keyspace.steady_ms
    if surplus:
        raise CommandError(SYNTAX_ERROR)
    return [
        {
            b"id": entry.id,
            b"cursor": entry.cursor,
            b"age-ms": now_ms - entry.first_ms,
            b"idle-ms": now_ms - entry.last_ms,
            b"kind": entry.note.kind.encode(),
            b"node": entry.note.node.encode(),
            b"text": entry.note.text.encode("utf-8", "backslashreplace"),
            b"slots": b" ".join(b"%d-%d" % bounds for bounds in ranges_of(entry.note.slots)),
            b"tags": " ".join(entry.note.tags).encode(),
        }
        for entry in history.since(require_integer(cursor))
    ]
