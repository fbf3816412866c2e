"""Encodes the many short commands of a large value. `persistence/command_chunks.py` is the reference."""

from shoal.node.dataset.native cimport stream_append
from shoal.node.dataset.native.stream_append cimport MAX_ID_BYTES, split_id
from shoal.node.resp.native.buffer cimport Buffer, contents, release, reserve, slice_of, to_bytes
from shoal.node.resp.native.writer cimport write_array, write_bulk


def encode_chunk(commands, Py_ssize_t min_bytes):
    cdef Buffer out = Buffer(NULL, 0, 0)
    try:
        reserve(&out, 2 * min_bytes)
        for words in commands:
            write_array(&out, len(words))
            for word in words:
                text = word if type(word) is bytes else bytes(memoryview(word))
                write_bulk(&out, slice_of(<bytes>text))
            if out.size >= min_bytes:
                break
        return to_bytes(contents(&out))
    finally:
        release(&out)


def format_id(entry_id):
    """See `types/stream_ids.py`."""
    cdef char[MAX_ID_BYTES] space
    return to_bytes(stream_append.format_id(space, split_id(entry_id)))
