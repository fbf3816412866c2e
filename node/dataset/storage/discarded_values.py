"""Large values that have left their keys. They are freed in steps, so that clients need not wait.

The problem: a value that leaves its key may still be in use. A snapshot or MIGRATE may be sending it, a copy
may share its nodes, or RENAME may be about to store it again. So it must not be taken apart.

The rule: ask the value for references to its pieces, and then drop it. That is quick, since the pieces stay
alive. Each step then drops one piece. Reference counts see to it that nothing in use is freed.

The memory that waits here does not count against `maxmemory`. So that it cannot pile up, as much of it is
freed at once as the data grows in the meantime.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from functools import partial

from shoal.node.dataset.expiry.key_expiry import ExpiryIndex
from shoal.node.dataset.observers import KeyIndex
from shoal.node.dataset.types.sizes import value_bytes
from shoal.node.dataset.types.values import Value, type_of


class _Remains:
    """What is left of one value. A piece that can be called returns further pieces."""

    __slots__ = ("pieces", "size", "value_id")

    def __init__(self, pieces: list[object], size: int, value_id: int | None = None) -> None:
        self.pieces = pieces
        self.size = size
        """An estimate of the memory that is left."""
        self.value_id = value_id
        """None once the value itself is dropped."""

    @classmethod
    def of(cls, value: Value) -> _Remains:
        return cls([partial(type_of(value).pieces, value)], value_bytes(value), id(value))

    def free_piece(self) -> None:
        """Drop the last piece, or expand it if it can be called. All pieces are assumed to be of one size."""
        piece = self.pieces.pop()
        self.value_id = None
        if callable(piece):
            self.pieces += piece()
        else:
            self.size -= self.size // (len(self.pieces) + 1)


class DiscardedValues:
    """The queue of values to free. The compiled store adds its large ones; the pure one frees them itself."""

    def __init__(self) -> None:
        self._remains: list[_Remains] = []
        """The last is freed first. If RENAME has stored it again, that costs nothing."""
        self._in_snapshots: list[_Remains] = []
        """The values that wait for a snapshot. It would free them in one piece if it had them last."""
        self._size = 0
        """The memory of `_remains`."""
        self._data_bytes = 0
        """The size of the data when it was last seen, so that `keep_up` can tell how much it has grown."""

    def __len__(self) -> int:
        return len(self._remains) + len(self._in_snapshots)

    def add(self, values: Iterable[Value], data_bytes: int, held_values: Container[int]) -> None:
        """Take values that have just left the data. `held_values` has the ids of those in snapshots.

        `data_bytes` is the memory of the dataset without them.
        """
        added = list(map(_Remains.of, values))
        # The values have left `data_bytes`. Adding them back shows how much the other data has grown.
        self.keep_up(data_bytes + sum(each.size for each in added if each.value_id not in held_values))
        self._data_bytes = data_bytes
        self._place(added, held_values)

    def add_index(self, index: KeyIndex, data_bytes: int) -> None:
        """Take an index that was just dropped or flushed."""
        size = index.memory_bytes()  # an `ExpiryIndex` reports none, however large it is
        if (size or isinstance(index, ExpiryIndex)) and (pieces := index.pieces()):
            self._data_bytes = data_bytes
            self._place([_Remains(pieces, size)], ())

    def add_flushed(self, values: Iterable[Value]) -> None:
        """Take the large values of flushed keys. They wait for `resume`, which checks for snapshots."""
        self._in_snapshots += map(_Remains.of, values)

    def resume(self, held_values: Container[int]) -> None:
        """Go on with the values that no snapshot holds now."""
        waiting = self._in_snapshots
        self._in_snapshots = []
        self._place(waiting, held_values)

    def _place(self, added: list[_Remains], held_values: Container[int]) -> None:
        """Queue each value to be freed, or set it aside if a snapshot holds it."""
        for remains in added:
            if remains.value_id in held_values:
                self._in_snapshots.append(remains)
            else:
                self._remains.append(remains)
                self._size += remains.size

    def keep_up(self, data_bytes: int) -> None:
        """Free as much as the data has grown since the last call."""
        growth = data_bytes - self._data_bytes
        allowed = self._size - growth
        self._data_bytes = data_bytes
        while self._size > allowed and self.free_piece():
            pass

    def free_piece(self) -> bool:
        """Free one piece of the newest value. Returns False if nothing can be freed now."""
        if not self._remains:
            return False
        remains = self._remains[-1]
        self._size -= remains.size
        remains.free_piece()
        if remains.pieces:
            self._size += remains.size
        else:
            self._remains.pop()
        return True
