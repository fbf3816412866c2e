from shoal.node.persistence.rdb_batches import encode_batch

__all__ = ["encode_batch"]
