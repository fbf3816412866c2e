"""Find the keys that have changed since an earlier run, without looking each one up in its journal.

Indexing and looking up a key costs more than comparing it, and most keys have not changed. So keys are hashed
into a fixed number of buckets, as in anti-entropy protocols. Each key that the scan finds adds a checksum of
its state to its bucket, and each entry of the journal subtracts that of its recorded state. Only the keys of
a bucket that does not end at 0 need a closer look. With more keys, more unchanged ones share such a bucket.
"""

from __future__ import annotations

import marshal
from array import array
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import compress, repeat
from operator import and_
from tempfile import TemporaryFile
from typing import IO

_BUCKETS = 1 << 21
_SPARE_BITS = 12
"""Checksums are this much shorter than a bucket, so that their sum fits."""
_KEYS_AT_ONCE = 2000


class ChangeFilter:
    """A key's state is its digest on each side. The names of the scanned keys wait in a temporary file."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._sizes: list[int] = []
        self._sums = array("q", [0]) * _BUCKETS

    def add_scanned(self, keys: list[bytes], source: Iterable[str], target: Iterable[str]) -> None:
        self._sizes.append(self._file.write(marshal.dumps(keys)))
        sums = self._sums
        for bucket, checksum in _checksums(keys, source, target):
            sums[bucket] += checksum >> _SPARE_BITS

    def add_changed(self, keys: list[bytes]) -> None:
        """Add scanned keys that need a closer look in any case."""
        self.add_scanned(keys, ["changed"] * len(keys), [""] * len(keys))

    def subtract_recorded(self, keys: Sequence[bytes], source: Iterable[str], target: Iterable[str]) -> None:
        sums = self._sums
        for bucket, checksum in _checksums(keys, source, target):
            sums[bucket] -= checksum >> _SPARE_BITS

    def may_differ(self, keys: Iterable[bytes]) -> list[int]:
        """Return a number for each key, which is 0 if the key is unchanged."""
        return list(map(self._sums.__getitem__, _buckets(keys)))

    def changed_keys(self) -> Iterator[list[bytes]]:
        """Iterate over the scanned keys that may differ from their entries."""
        self._file.seek(0)
        found: dict[bytes, None] = {}
        for size in self._sizes:
            keys = marshal.loads(self._file.read(size))
            found |= dict.fromkeys(compress(keys, self.may_differ(keys)))
            if len(found) >= _KEYS_AT_ONCE:
                yield list(found)
                found = {}
        if found:
            yield list(found)


def _buckets(keys: Iterable[bytes]) -> Iterator[int]:
    return map(and_, map(hash, keys), repeat(_BUCKETS - 1))


def _checksums(
    keys: Sequence[bytes], source: Iterable[str], target: Iterable[str]
) -> Iterator[tuple[int, int]]:
    """Return each key's bucket and checksum. This runs for every key, so it has no loop in Python."""
    return zip(_buckets(keys), map(hash, zip(keys, source, target, strict=True)), strict=True)


@contextmanager
def open_change_filter() -> Iterator[ChangeFilter]:
    with TemporaryFile(prefix="shoal-") as file:
        yield ChangeFilter(file)
