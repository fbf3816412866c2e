"""No loss is silent, and no report of one is false.

A node that drops acknowledged writes of its shard in a full sync must say so. It must not if the primary
provably has its whole replication stream. For that, this checker follows the forks of the streams itself.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from shoal.cli.torture.history import Outcome
from shoal.cluster.state.history import Tag
from shoal.node.replication.history import NO_REPLID
from shoal.node.replication.stream import GETACK, PING
from tests.sim.checkers import Checker, Step, Violation
from tests.sim.checkers.datasets import Append, appends_of, slot_of
from tests.sim.nodes.node import Ending, Node

if TYPE_CHECKING:
    from tests.sim.harness.world import World

ALARMS = {Tag.DISCARDS, Tag.MAY_DISCARD}
TAIL_BYTES = 512


class Position(NamedTuple):
    replid: str
    offset: int


class Sync(NamedTuple):
    """A node just before a full sync replaces its dataset."""

    appends: set[Append]
    """Empty if the node changes shards."""
    last_write: Position | None
    cursor: int
    """Of its history of events."""


class LossesAreReported(Checker):
    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._forks: dict[str, Position] = {}
        """For a replication ID: the position that its first node had in the former one."""
        self._stopped_at: dict[Node, Position | None] = {}
        """The last write in a node's files, if it has stopped cleanly and has not synced since."""
        self._syncs: dict[Node, Sync] = {}
        self._from_former_shards: dict[Node, set[Append]] = {}
        """What a node had when it changed shards. After a crash, its files may bring that back."""
        self._dropped: dict[Node, list[tuple[int, set[Append]]]] = {}
        """The copies that a replica has given up, by lineage. It may join another shard afterwards."""

    def ended(self, node: Node, ending: Ending) -> None:
        config = node.server.config
        has_files = node.server.aof.has_all_writes if config.appendonly else bool(config.save)
        is_saved = ending is Ending.SHUTDOWN and has_files and node not in self.world.faults.troubled_disks
        self._stopped_at[node] = self._last_write(node) if is_saved else None
        self._syncs.pop(node, None)

    def erased(self, node: Node, *, keeps_identity: bool) -> None:
        self._stopped_at[node] = None

    def started(self, node: Node) -> None:
        replid = node.server.replication.history.replid
        stopped_at = self._stopped_at.get(node)
        if stopped_at is not None and replid != stopped_at.replid:
            self._forks.setdefault(replid, stopped_at)

    def stepped(self, step: Step) -> None:
        node = step.node
        if step.empties and not node.server.is_primary:
            self._dropped.setdefault(node, []).append((self.world.lineages.of(node), appends_of(node)))

    def promoted(self, node: Node) -> None:
        history = node.server.replication.history
        if history.second_replid != NO_REPLID:
            self._forks.setdefault(history.replid, Position(history.second_replid, history.second_offset - 1))

    def _last_write(self, node: Node) -> Position | None:
        """A position at or after the node's last write, if one is known."""
        history = node.server.replication.history
        if not node.server.keyspace.changes and node in self._stopped_at:
            return self._stopped_at[node]
        if history.backlog is None:
            return None
        tail = history.backlog.read_from(max(history.backlog.first_offset, history.offset - TAIL_BYTES), 1024)
        offset = history.offset
        while idle := next((command for command in (PING, GETACK) if tail.endswith(command)), None):
            tail = tail.removesuffix(idle)
            offset -= len(idle)
        return Position(history.replid, offset)

    def replacing_dataset(self, node: Node, source: Node) -> None:
        for lineage, appends in self._dropped.get(node, ()):
            if lineage != self.world.lineages.of(source):
                self._from_former_shards.setdefault(node, set()).update(appends)
        is_same_shard = self.world.lineages.of(node) == self.world.lineages.of(source)
        if not is_same_shard:
            self._from_former_shards.setdefault(node, set()).update(appends_of(node))
        cursor = max((entry.cursor for entry in node.cluster.machine.history.since(0)), default=0)
        self._syncs[node] = Sync(appends_of(node) if is_same_shard else set(), self._last_write(node), cursor)

    def synced(self, node: Node, source: Node) -> None:
        self._stopped_at.pop(node, None)
        sync = self._syncs.pop(node, None)
        if sync is None:
            return
        notes = [entry.note for entry in node.cluster.machine.history.since(sync.cursor)]
        alarms = [note for note in notes if ALARMS.intersection(note.tags)]
        lost = sorted(filter(self._was_acknowledged, sync.appends - appends_of(node)))
        self.world.counts["reported losses"] += len(alarms)
        foreign = self._from_former_shards.get(node, set())
        foreign -= appends_of(node)
        own = [append for append in lost if append not in foreign]
        if own and not alarms:
            raise Violation(f"{node} silently discards {len(own)} acknowledged writes, such as {own[0]}")
        if alarms and not lost and self._contains(node, sync.last_write):
            raise Violation(f"a false alarm: {source} has all writes of {node}, but {alarms[0].text}")

    def _was_acknowledged(self, append: Append) -> bool:
        """The keys of a slot that has moved may be on another shard."""
        key, value = append
        write = self.world.clients.history.operations[int(value)]
        return write.outcome is Outcome.ACKNOWLEDGED and not self.world.writes.has_moved(slot_of(key))

    def _contains(self, node: Node, write: Position | None) -> bool:
        """Whether the snapshot that the node has just loaded goes back to this position."""
        history = node.server.replication.history
        position = Position(history.replid, history.offset)
        while write is not None and position.replid != write.replid:
            fork = self._forks.get(position.replid)
            if fork is None:
                return False
            position = Position(fork.replid, min(fork.offset, position.offset))
        return write is not None and write.offset <= position.offset
