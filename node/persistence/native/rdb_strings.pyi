from collections.abc import Iterable, Iterator

from shoal.node.persistence.rdb_primitives import StringEncoder
from shoal.node.persistence.rdb_source import RdbSource

def encode_each(encoder: StringEncoder, strings: Iterable[bytes], /) -> Iterator[bytes]: ...
def read_short_strings(source: RdbSource, items: list[bytes], limit: int) -> int: ...
