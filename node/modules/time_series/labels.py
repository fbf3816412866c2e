"""The labels of series: the filters that select them, and the index that answers a filter."""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from functools import partial
from itertools import filterfalse
from typing import Any, TypeAlias

from shoal.plugin import Budget, CommandError, KeyIndex

Labels: TypeAlias = tuple[tuple[bytes, bytes], ...]
"""Names with their values, in the order given. A name may repeat."""

_BYTES_PER_KEY = 100
_BYTES_PER_ENTRY = 60
_BYTES_PER_SET = 270
FREE_FILTERS = 64
"""So many filters of a query are applied without a limit on their work."""
FREE_LABELS = 15_000_000
"""The further filters of a query may test so many labels in all."""
_TOO_MANY_FILTERS = "ERR TSDB: too many filters for so many series"
_BAD_FILTER = "ERR TSDB: failed parsing labels"


class Filter:
    """A condition on a label, such as `a=b`, `a!=(b,c)` or `a=`. A *matcher* requires certain values."""

    __slots__ = ("is_matcher", "is_wanted", "label", "name", "values")

    def __init__(self, name: bytes, values: frozenset[bytes] | None, is_wanted: bool) -> None:
        self.name = name
        self.values = values
        """None stands for any value."""
        self.is_wanted = is_wanted
        """Whether a series must have the label with one of the values. Otherwise it must not."""
        self.is_matcher = is_wanted and values is not None
        self.label = (name, min(values)) if values and len(values) == 1 else None
        """The name and the value, if there is just one."""

    def allows(self, labels: Labels) -> bool:
        for name, value in labels:
            if name == self.name and (self.values is None or value in self.values):
                return self.is_wanted
        return not self.is_wanted


def parse_filters(texts: Sequence[bytes]) -> Sequence[Filter]:
    """Parse the distinct filters. Raises CommandError if one is malformed, or if none is a matcher."""
    filters = [_parse_filter(text) for text in dict.fromkeys(texts)]
    if not any(each.is_matcher for each in filters):
        raise CommandError("ERR TSDB: please provide at least one matcher")
    return filters


def _parse_filter(text: bytes) -> Filter:
    """Parse `name=value` or `name=(value,...)`, or either with `!=`. `name=` means that it is absent."""
    name, operator, value = text.partition(b"=")
    is_equal = not name.endswith(b"!")
    name = name.removesuffix(b"!")
    if not operator or not name:
        raise CommandError(_BAD_FILTER)
    if not value:
        return Filter(name, None, not is_equal)
    if not value.startswith(b"("):
        return Filter(name, frozenset([value]), is_equal)
    values = frozenset(value[1:-1].split(b",") if len(value) > 2 else ())
    if not value.endswith(b")") or b"" in values:
        raise CommandError(_BAD_FILTER)
    return Filter(name, values, is_equal)


class LabelIndex(KeyIndex):
    """The keys that have each label and value."""

    def __init__(self) -> None:
        self._labels: dict[bytes, Labels] = {}
        self._keys: dict[tuple[bytes, bytes], set[bytes]] = {}
        self._bytes = 0

    def set_labels(self, key: bytes, labels: Labels) -> None:
        """Index a key under these labels, in place of its earlier ones."""
        if self._labels.get(key, ()) is labels:
            return
        self.remove(key)
        if labels:
            self._labels[key] = labels
            self._bytes += _bytes_of(key, labels)
        for label in labels:
            if label not in self._keys:
                self._keys[label] = set()
                self._bytes += _BYTES_PER_SET
            self._keys[label].add(key)

    def remove(self, key: bytes) -> None:
        """Drop a key from the index, and any label that no other key has."""
        if not (labels := self._labels.pop(key, ())):
            return
        self._bytes -= _bytes_of(key, labels)
        for label in set(labels):
            self._keys[label].remove(key)
            if not self._keys[label]:
                del self._keys[label]
                self._bytes -= _BYTES_PER_SET

    def memory_bytes(self) -> int:
        return self._bytes

    def pieces(self) -> list[object]:
        """Return functions that empty the tables in steps, so that freeing a large index does not stall."""
        return [partial(_take_some, table) for table in (self._labels, self._keys)]

    def matching(self, filters: Sequence[Filter]) -> list[bytes]:
        """Return the keys that pass all filters. The matcher with the fewest keys gives the candidates."""
        narrowest = filters[0]
        if len(filters) > 1:
            narrowest = self._narrowest(filters)
        elif narrowest.label is not None:
            return sorted(self._keys.get(narrowest.label, ()))
        sets = self._sets_of(narrowest)
        keys: Collection[bytes] = sets[0] if len(sets) == 1 else set().union(*sets)
        if len(filters) == 1:
            return sorted(keys)
        budget = Budget(work=FREE_LABELS, error=_TOO_MANY_FILTERS) if len(filters) > FREE_FILTERS else None
        for done, each in enumerate(filters):
            if each is narrowest:
                continue
            if each.label is not None:
                if budget and done >= FREE_FILTERS:
                    budget.spend(len(keys))
                having = self._keys.get(each.label, ())
                keys = list((filter if each.is_wanted else filterfalse)(having.__contains__, keys))
            else:
                if budget and done >= FREE_FILTERS:
                    budget.spend(len(keys) + sum(map(len, map(self._labels.__getitem__, keys))))
                keys = [key for key in keys if each.allows(self._labels[key])]
        return sorted(keys)

    def _narrowest(self, filters: Sequence[Filter]) -> Filter:
        """Return the matcher with the fewest keys."""
        narrowest = filters[0]
        fewest = math.inf
        for each in filters:
            if each.is_matcher and (count := sum(map(len, self._sets_of(each)))) < fewest:
                narrowest = each
                fewest = count
        return narrowest

    def _sets_of(self, matcher: Filter) -> list[set[bytes]]:
        """Return the set of keys for each of a matcher's values that any key has."""
        if matcher.label in self._keys:
            return [self._keys[matcher.label]]
        return [keys for value in matcher.values or () if (keys := self._keys.get((matcher.name, value)))]


def _bytes_of(key: bytes, labels: Labels) -> int:
    return _BYTES_PER_KEY + len(key) + _BYTES_PER_ENTRY * len(labels)


def _take_some(table: dict[Any, Any]) -> list[object]:
    """Free some entries of a table. Returns the next step, or nothing once it is empty."""
    for _ in range(min(len(table), 500)):
        table.popitem()
    return [partial(_take_some, table)] if table else []
