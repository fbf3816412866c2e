from shoal.node.persistence.rdb_batches import decode_batch as decode_batch
from shoal.node.persistence.rdb_source import RdbSource

def read_elements(source: RdbSource, items: list[bytes], limit: int, has_scores: bool) -> int: ...
