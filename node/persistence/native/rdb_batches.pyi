from collections.abc import Iterable, Iterator

from shoal.node.persistence.rdb_batches import encode_batch as encode_batch
from shoal.node.persistence.rdb_primitives import StringEncoder

def encode_each(encoder: StringEncoder, strings: Iterable[bytes], /) -> Iterator[bytes]: ...
