from shoal.node.persistence.rdb_batches import decode_batch, encode_batch

__all__ = ["decode_batch", "encode_batch"]
