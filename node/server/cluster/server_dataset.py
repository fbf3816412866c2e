"""The cluster state machine's view of the server's dataset."""

from __future__ import annotations

from shoal.cluster.state.drain_records import Drain
from shoal.cluster.state.positions import StreamPosition
from shoal.node.replication.ancestry import Segment, format_segments
from shoal.node.server.cluster.doubt_log import tombstones
from shoal.node.server.replication.replication import Replication
from shoal.node.server.state.context import ServerContext


class ServerDataset:
    """Answers the state machine's questions about the dataset. It implements `cluster.settings.Dataset`."""

    def __init__(self, context: ServerContext, replication: Replication) -> None:
        self._context = context
        self._keyspace = context.keyspace
        self._config = context.config
        self._replication = replication

    def count_keys_in_slot(self, slot: int) -> int:
        stored = sum(database.count_belonging(slot) for database in self._keyspace.databases)
        return stored + len(tombstones(self._context, slot))

    def is_empty(self) -> bool:
        return not len(self._keyspace)

    def sizes(self) -> tuple[int, int]:
        """Return the dataset's size and the size at which eviction starts, or 0 without eviction."""
        evicts = self._config.maxmemory and self._config.maxmemory_policy != "noeviction"
        return self._keyspace.data_bytes, max(self._keyspace.max_data_bytes, 1) if evicts else 0

    def has_definitions(self) -> bool:
        """Whether the node has function libraries or module metadata, such as search indexes."""
        keyspace = self._keyspace
        return bool(keyspace.functions) or not all(data.is_empty() for data in keyspace.all_module_data())

    def has_had_writes(self) -> bool:
        return any(segment.has_writes for segment in self._replication.positions.segments())

    def has_compared(self, replica_id: str) -> bool:
        """Whether a PSYNC has shown this replica's position, so that `is_behind` need not estimate it."""
        return self._replication.positions.has_compared(replica_id)

    def is_behind(self, replica_id: str, offset: int) -> bool:
        """Whether this node's dataset is older than that of a replica which reports this offset."""
        return self._replication.positions.is_behind(replica_id, offset)

    def ancestry(self) -> str:
        """Return each replication ID under which the dataset was written, with its offsets, as text."""
        return format_segments(self._replication.positions.segments()).decode()

    def segments(self) -> list[Segment]:
        return self._replication.positions.segments()

    def saved_segments(self) -> list[Segment]:
        return [] if self._config.appendonly else self._replication.positions.in_snapshot

    def is_snapshot_incidental(self) -> bool:
        return self._replication.rdb.is_incidental

    def position(self) -> StreamPosition:
        return self._replication.positions.position()

    def may_discard(self, drain: Drain) -> bool:
        """Whether this node may delete its keys, now that its shard has given all slots and keys away."""
        return self._replication.last_copy.may_discard(drain)
