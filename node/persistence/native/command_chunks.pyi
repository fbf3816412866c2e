from shoal.node.dataset.types.stream_ids import format_id as format_id
from shoal.node.persistence.command_chunks import encode_chunk as encode_chunk
