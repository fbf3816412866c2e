from collections.abc import Iterable, Iterator

from shoal.node.persistence.rdb_primitives import StringEncoder

def encode_each(encoder: StringEncoder, strings: Iterable[bytes], /) -> Iterator[bytes]: ...
