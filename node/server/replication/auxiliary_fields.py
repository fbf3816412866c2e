"""The auxiliary fields of an RDB header, which record a snapshot's position in the replication stream.

Source: the fields repl-id, repl-offset and repl-stream-db of Redis's RDB files.
"""

from __future__ import annotations

from collections.abc import Mapping

from shoal.cluster.state.handoff_state import (
    FOREIGN_PEER,
    HANDOFFS_FIELD,
    WITHHELD_HANDOFFS_FIELD,
    Handoff,
    Stage,
    format_handoffs,
    parse_handoffs,
)
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.persistence.rdb_loader import FROM_REDIS_8_FIELD
from shoal.node.replication.history import REPLID_SIZE, ResumePoint
from shoal.node.server.config.versions import REDIS_VERSION
from shoal.node.server.replication import open_slot_encoding
from shoal.node.server.replication.provenance import SHARD
from shoal.node.server.state.context import ServerContext
from shoal.node.server.writes.replication_stream import ReplicationStream

PUBLISHED_HANDOFFS_FIELD = b"shoal-published-handoffs"


def basic_fields(keyspace: Keyspace) -> dict[bytes, bytes]:
    """Return the fields of every RDB header."""
    fields = {
        b"redis-ver": REDIS_VERSION.encode(),
        b"redis-bits": b"64",
        b"ctime": b"%d" % (keyspace.now_ms // 1000),
    }
    if keyspace.is_from_redis_8:
        fields[FROM_REDIS_8_FIELD] = b"1"
    return fields


def snapshot_fields(context: ServerContext, stream: ReplicationStream) -> dict[bytes, bytes]:
    """Return the fields for a snapshot taken now. Without a backlog, it has no meaningful position.

    The other fields hold the state that belongs to no key, such as unacknowledged pops and the stages of
    atomic slot migrations (their handoffs).
    """
    fields = basic_fields(context.keyspace) | context.records.snapshot_fields()
    if context.cluster is not None and context.gates.is_primary and stream.attached:
        # Even an empty dataset is the shard's once replicas copy it. They may have no other source of the ID.
        fields.setdefault(SHARD, context.cluster.view.myself.shard_id.encode())
    history = stream.history
    # `has_diverged`: a write of the primary has failed here, so no partial resync may start from this data.
    if history.backlog is not None and not history.has_diverged:
        position = stream.unused_fork or ResumePoint(history.replid, history.offset, stream.database)
        fields[b"repl-stream-db"] = b"%d" % max(position.database, 0)  # -1 means that a SELECT follows
        fields[b"repl-id"] = position.replid.encode()
        fields[b"repl-offset"] = b"%d" % position.offset
        if context.cluster is not None:
            view = context.cluster.view
            if open_slots := open_slot_encoding.field(view.migrating, view.importing):
                fields[open_slot_encoding.FIELD] = open_slots
    if context.cluster is not None and fields.get(HANDOFFS_FIELD, b"") != context.published_handoffs:
        # A paused stream has not carried the last change.
        fields[PUBLISHED_HANDOFFS_FIELD] = context.published_handoffs
    if context.cluster is not None and (withheld := context.cluster.view.withheld_handoffs):
        fields[WITHHELD_HANDOFFS_FIELD] = format_handoffs(withheld).encode()
    return fields


def parse_published_handoffs(fields: Mapping[bytes, bytes]) -> bytes:
    """Return the records of slot migrations that a replica has at the snapshot's offset.

    They are in a field of their own only if they differ from the node's current records.
    """
    return fields.get(PUBLISHED_HANDOFFS_FIELD, fields.get(HANDOFFS_FIELD, b""))


def parse_imports(fields: Mapping[bytes, bytes]) -> list[Handoff]:
    """Return the atomic imports whose keys a file has, although they had not become this shard's.

    Withheld handoffs are left out, because a replica must not adopt them. A node may start from the files of
    a Redis or Valkey replica, which stores its primary's snapshot as it is.
    """
    try:
        handoffs = parse_handoffs(fields.get(HANDOFFS_FIELD, b"").decode("latin-1"))
    except ValueError:  # those of a later release
        return []
    return [
        each
        for each in handoffs
        if each.stage is Stage.ARRIVING or (each.stage is Stage.DISCARDING and each.peer != FOREIGN_PEER)
    ]


def parse_position(fields: Mapping[bytes, bytes]) -> ResumePoint | None:
    """Return the replication ID, offset and selected database, or None if they are missing or invalid."""
    replid = fields.get(b"repl-id", b"")
    offset = fields.get(b"repl-offset", b"")
    database = fields.get(b"repl-stream-db", b"0")
    has_numbers = offset.isdigit() and len(offset) < 20 and database.isdigit() and len(database) < 10
    if not (has_numbers and len(replid) == REPLID_SIZE and replid.isalnum()):
        return None
    return ResumePoint(replid.decode(), int(offset), int(database))
