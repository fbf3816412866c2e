"""Sets in pure Python."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.node.dataset.structures.table import Table, WideTable


class SetValue(Table[int]):
    """A set, stored as a table whose values are all 0. A large one turns into a `WideSet` in place."""

    __slots__ = ()

    @classmethod
    def of(cls, members: Iterable[bytes]) -> SetValue:
        return cls.holding(dict.fromkeys(members, 0))


class WideSet(WideTable[int], SetValue):
    """A set of many members."""

    __slots__ = ()


SetValue.wide = WideSet
