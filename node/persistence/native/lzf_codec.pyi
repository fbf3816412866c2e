from shoal.node.persistence.lzf_codec import MIN_COMPRESSED_BYTES, compress, compress_part, expand

__all__ = ["MIN_COMPRESSED_BYTES", "compress", "compress_part", "expand"]
