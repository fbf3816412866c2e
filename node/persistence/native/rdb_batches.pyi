from collections.abc import Iterable, Iterator
from typing import TypeAlias

from shoal.node.dataset.storage.key_cursor import KeyCursor
from shoal.node.dataset.types.hashes import ExpiringHash
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.values import Value
from shoal.node.persistence.rdb_batches import encode_batch as encode_batch
from shoal.node.persistence.rdb_primitives import StringEncoder

_Dialect: TypeAlias = tuple[StringEncoder, bool, bool]

def encode_next(
    cursor: KeyCursor, dialect: _Dialect, budget: int, max_bytes: int, /
) -> tuple[bytes, int, int]: ...
def encode_small(value: Value, dialect: _Dialect, /) -> tuple[bytes, bytes] | None: ...
def dump_small(value: Value, /) -> bytes | None: ...
def encode_scored(encoder: StringEncoder, value: SortedSet, /) -> Iterator[bytes]: ...
def encode_expiring(dialect: _Dialect, value: ExpiringHash, /) -> Iterator[bytes]: ...
def encode_each(encoder: StringEncoder, strings: Iterable[bytes], /) -> Iterator[bytes]: ...
