"""The keys of which MIGRATE may have left a copy on its target. See `cluster/doubt_log.py`.

`Doubts` maps each such key to the IDs of the shards that may have an old copy. The set is empty, or
`CONDITIONAL`, if the key was being sent in a crash, so that no copy is known to be old.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.cluster.slots import key_slot
from shoal.node.persistence.doubt_format import CONDITIONAL, FIELD, Doubts, format_keys


class KeysInDoubt:
    """A set of names in database 0, which need not exist there. It belongs to the dataset."""

    def __init__(self) -> None:
        self.by_slot: dict[int, dict[bytes, frozenset[str]]] = {}
        """The `Doubts` of each slot that has any."""
        self.author = ""
        """The ID of the primary that has last changed or confirmed the set."""

    def __contains__(self, key: bytes) -> bool:
        return bool(self.by_slot) and key in self.by_slot.get(key_slot(key), ())

    def is_conditional(self, key: bytes) -> bool:
        """Whether the target's copy of this key in doubt may have newer writes."""
        return self.by_slot[key_slot(key)][key] == CONDITIONAL

    def all(self) -> Doubts:
        return {key: shards for doubts in self.by_slot.values() for key, shards in doubts.items()}

    def add(self, doubts: Doubts) -> None:
        """Put keys in doubt. The shards that may have a copy are added to those known already."""
        for key, shards in doubts.items():
            in_slot = self.by_slot.setdefault(key_slot(key), {})
            in_slot[key] = shards.union(in_slot.get(key, ()))

    def discard(self, keys: Iterable[bytes]) -> None:
        for key in filter(self.__contains__, keys):
            slot = key_slot(key)
            del self.by_slot[slot][key]
            if not self.by_slot[slot]:
                del self.by_slot[slot]

    def snapshot_fields(self) -> dict[bytes, bytes]:
        """Return the auxiliary RDB field that saves and replicates the set, unless that is empty."""
        return {FIELD: format_keys(self.author, self.all())} if self.by_slot else {}
