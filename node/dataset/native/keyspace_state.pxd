# The C types of `keyspace_state.py`, for the attributes that most commands use. `Keyspace` holds the others.

from libc.stdint cimport int64_t

from shoal.node.dataset.native cimport key_filters


cdef class KeyspaceState:
    cdef public object now_ms, steady_ms, lfu_settings, changing_keys
    cdef public int64_t changes, hits, misses, data_bytes, max_data_bytes
    cdef public bint owns_expiry, is_replaying, is_propagating
    cdef public set value_types
    cdef public list snapshots
    cdef public dict held_values
    cdef public key_filters.Observers observers
