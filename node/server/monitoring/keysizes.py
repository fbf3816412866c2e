"""The section `keysizes` of INFO: how many values of each type have about which length.

Redis updates these histograms with every write. Here a scan builds them on request, so writes pay nothing.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Generator, Sized
from typing import cast

from shoal.node.dataset.database import Database
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.types.values import type_name

KEYS_PER_STEP = 512
_FIELDS = {
    b"string": "strings_sizes",
    b"list": "lists_items",
    b"set": "sets_items",
    b"zset": "zsets_items",
    b"hash": "hashes_items",
}

Histograms = dict[bytes, Counter[int]]
"""For each type, the values by the number of bits in their length."""


def keysizes_section(keyspace: Keyspace) -> Generator[None, None, str]:
    """Build the section. It yields after each batch of keys, so that other clients can run."""
    lines = ["# Keysizes\r\n"]
    for database in filter(len, keyspace.databases):
        for name, counts in (yield from _count(database)).items():
            if bins := ",".join(f"{_lower_bound(bits)}={counts[bits]}" for bits in sorted(counts)):
                lines.append(f"db{database.index}_distrib_{_FIELDS[name]}:{bins}\r\n")
    return "".join(lines)


def _count(database: Database) -> Generator[None, None, Histograms]:
    """Scan a database, and count its values by type and by the bit length of their size."""
    histograms: Histograms = {name: Counter() for name in _FIELDS}
    cursor = None
    while cursor != 0:
        cursor, keys = database.scan(cursor or 0, KEYS_PER_STEP)
        for value in map(database.store.get, keys):
            if value is not None and (counts := histograms.get(type_name(value))) is not None:
                counts[len(cast(Sized, value)).bit_length()] += 1
        yield
    return histograms


def _lower_bound(bits: int) -> str:
    """The smallest length with this many bits, such as `0`, `512` or `2K`."""
    unit, power = divmod(bits - 1, 10)
    return f"{1 << power}{('', 'K', 'M', 'G', 'T')[unit]}" if bits else "0"
