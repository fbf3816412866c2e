"""Tells which kept copies a node could not avoid, because it has missed the end of a move.

Such a node has the same files and hears the same gossip as one whose slots were taken by force, and which has
the last copy of their keys. A node has *missed* a slot in which it has keys if:

- it was stopped, or had no link to its primary, when another shard took the slot from its own,
- it stopped after that, while still in that shard, with neither the keys deleted nor the handoff finished, or
- it follows a primary that has missed the slot.

That excuses one copy, which has no other slots. The excuse ends when the keys are gone or in use again.
"""

from __future__ import annotations

from collections import defaultdict

from shoal.cluster.slots import key_slot
from shoal.cluster.state.handoff_state import FINISHED
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.persistence.rdb_loader import RdbLoader
from tests.sim.checkers.datasets import database_of
from tests.sim.checkers.kept_copies import kept_copies_among
from tests.sim.nodes.node import Node
from tests.sim.nodes.storage import File
from tests.sim.planned.cluster import PlannedCluster

EXCUSED = "kept copies after a missed move"


class Absences:
    def __init__(self, cluster: PlannedCluster) -> None:
        self._cluster = cluster
        self._claims: dict[Node, tuple[int, int]] = {}
        """The slots and the config epoch of each node after its last turn."""
        self._shards: dict[int, str] = {}
        """The shard that has each busy slot."""
        self._former_shards: defaultdict[int, set[str]] = defaultdict(set)
        self._missed: defaultdict[Node, set[int]] = defaultdict(set)
        self._verdicts: dict[File, bool] = {}
        """Whether each copy was excused when it appeared."""
        cluster.after_change.append(self._observe)
        cluster.on_exit.append(self._note_exit)

    def needless_copies(self, node: Node) -> list[str]:
        copies = kept_copies_among(node.storage.files)
        return [name for name, file in copies.items() if not self._verdicts.get(file)]

    def _observe(self, node: Node) -> None:
        if node.server.cluster is None:  # it is loading its files
            return
        self._judge_copies(node)
        myself = node.view.myself
        claim = (myself.slot_bits, myself.config_epoch)
        if self._claims.get(node) != claim:
            self._claims[node] = claim
            self._note_moves()
        if any(self._missed.values()) and _is_present(node):
            self._catch_up(node)

    def _judge_copies(self, node: Node) -> None:
        for name, file in kept_copies_among(node.storage.files).items():
            if file not in self._verdicts:
                slots, missed = _slots_in(file), self._missed[node]
                self._cluster.note(f"{node} has {name} with {sorted(slots)}, and has missed {sorted(missed)}")
                self._verdicts[file] = bool(slots) and slots <= missed
                self._cluster.counts[EXCUSED] += self._verdicts[file]
                missed -= slots

    def _note_moves(self) -> None:
        cluster = self._cluster
        for slot in cluster.options.busy_slots:
            if (owner := cluster.latest_owner(slot)) is None:
                continue
            shard = owner.view.myself.shard_id
            former = self._shards.get(slot, shard)
            self._shards[slot] = shard
            if former == shard:
                continue
            self._former_shards[slot].add(former)
            self._former_shards[slot].discard(shard)
            for node in cluster.nodes:
                if node.view.myself.shard_id == former and not _is_present(node) and _has_keys(node, slot):
                    self._missed[node].add(slot)

    def _note_exit(self, node: Node) -> None:
        finished = [each.slots for each in node.view.handoffs.values() if each.stage in FINISHED]
        for slot, shards in self._former_shards.items():
            has_proof = any(slots >> slot & 1 for slots in finished)
            if node.view.myself.shard_id in shards and _has_keys(node, slot) and not has_proof:
                self._missed[node].add(slot)

    def _catch_up(self, node: Node) -> None:
        myself = node.view.myself
        slots = set(self._missed[node])
        if myself.primary is not None:
            slots.update(*(each for other, each in self._missed.items() if other.id == myself.primary.id))
        self._missed[node] = {
            slot for slot in slots if _has_keys(node, slot) and self._shards[slot] != myself.shard_id
        }


def _is_present(node: Node) -> bool:
    """Whether the node runs, as a primary or with its primary's stream."""
    if not node.is_alive or node.server.cluster is None:
        return False
    link = node.server.replication.primary_link
    return node.view.myself.is_primary or (link is not None and link.is_connected)


def _has_keys(node: Node, slot: int) -> bool:
    return database_of(node).count_in_slot(slot) > 0


def _slots_in(file: File) -> set[int]:
    keyspace = Keyspace(1)
    RdbLoader(keyspace).feed(bytes(file.data))
    return set(map(key_slot, keyspace.databases[0].keys()))
