cimport cython

from shoal.node.resp.native.buffer cimport Buffer
from shoal.node.server.native cimport pipelines
from shoal.node.server.native.requests cimport Request

cdef enum:
    SLOT_COUNT = 16384


cdef struct Key:
    int slot
    int next  # the index of the slot's next key, or 0
    # Only for the first key of a slot
    int count, last
    int next_part  # the first key of the shard's next slot, or 0


@cython.final
cdef class Splitter:
    cdef list _owners
    cdef Buffer _keys, _commands
    cdef int[SLOT_COUNT] _first_keys  # may be left over from an earlier command

    cdef bint send(self, pipelines.ClientPipeline client, const Request* request) except -1
    cdef Key* _group(self, const Request* request, int count) except NULL
    cdef int _write_part(self, const Request* request, const Key* keys, int index, int* order) except -1
