# A key with everything that belongs to it, in one allocation:
#
#     header (16 bytes) | timer (12 bytes, if it has an expiry) | key | payload
#
# The payload is a short string itself, or a `Reference` to any other value.

from cpython.mem cimport PyMem_Free, PyMem_RawFree
from cpython.ref cimport Py_XDECREF, PyObject
from libc.stdint cimport int64_t, uint32_t
from libc.string cimport memcpy

from shoal.node.dataset.native.allocation cimport INDEX_BYTES_PER_ENTRY, allocated
from shoal.node.dataset.native.timer_heap cimport Timer
from shoal.node.resp.native.buffer cimport Slice, to_bytes

cdef extern from *:
    """
    #include <stdint.h>

    /* Cython cannot declare bit fields. */
    typedef struct {
        int64_t last_access_ms : 44;
        uint64_t frequency : 8, payload_size : 10, has_expiry : 1, has_object : 1;
        uint32_t key_size;
        uint32_t version : 31, is_in_c_heap : 1;
    } ShoalKeyEntry;
    """
    ctypedef struct Entry "ShoalKeyEntry":
        int64_t last_access_ms
        int frequency  # the LFU counter at the last access
        int payload_size
        bint has_expiry, has_object
        uint32_t key_size
        uint32_t version  # see `key_cursor.pyx`
        bint is_in_c_heap  # see `key_moves.pyx`

    const int64_t NO_EXPIRY "INT64_MIN"

cdef enum:
    LARGE_VALUE_BYTES = 262144  # a container of this size takes about 0.1 ms to free
    SHORT_BYTES = 1024  # a short string has fewer
    # As in `structures/lfu.py`
    NEW_FREQUENCY = 5
    MAX_FREQUENCY = 255
    MINUTE_MS = 60000
    IDLE_BITS = 44

    HEAP_BYTES_PER_TIMER = 20  # an item of 16 bytes, and spare capacity


cdef struct Reference:
    # It is not aligned, so copy it with `memcpy`.
    PyObject* value
    Py_ssize_t value_bytes  # when the value was last counted


cdef inline size_t entry_bytes(size_t key_size, size_t payload_size, bint has_expiry) noexcept:
    """Rounded up as the allocator does, so that a value of a similar size can be written in place."""
    return (sizeof(Entry) + has_expiry * sizeof(Timer) + key_size + payload_size + 15) & ~<size_t>15


cdef inline size_t allocated_bytes(const Entry* entry) noexcept:
    return entry_bytes(entry.key_size, entry.payload_size, entry.has_expiry)


cdef inline Timer* timer_of(const Entry* entry) noexcept:
    return <Timer*>(entry + 1)


cdef inline Entry* entry_of(const void* timer) noexcept:
    return <Entry*>timer - 1


cdef inline int64_t expiry_of(const Entry* entry) noexcept:
    return timer_of(entry).at_ms if entry.has_expiry else NO_EXPIRY


cdef inline bint is_due(const Entry* entry, int64_t now_ms) noexcept:
    return entry.has_expiry and timer_of(entry).at_ms <= now_ms


cdef inline Slice key_of(const void* address) noexcept:
    cdef const Entry* entry = <const Entry*>address
    return Slice(<const char*>(entry + 1) + entry.has_expiry * sizeof(Timer), entry.key_size)


cdef inline Slice payload_of(const Entry* entry) noexcept:
    return Slice(key_of(entry).data + entry.key_size, entry.payload_size)


cdef inline Reference reference_of(const Entry* entry) noexcept:
    """All zeros for a short string."""
    cdef Reference reference = Reference(NULL, 0)
    if entry.has_object:
        memcpy(&reference, payload_of(entry).data, sizeof(reference))
    return reference


cdef inline PyObject* object_of(const Entry* entry) noexcept:
    """A borrowed reference, or NULL for a short string."""
    return reference_of(entry).value


cdef inline Py_ssize_t counted_bytes(const Entry* entry) noexcept:
    """What a key adds to the memory count, or 0 for NULL."""
    if entry is NULL:
        return 0
    cdef Py_ssize_t indexes = INDEX_BYTES_PER_ENTRY + entry.has_expiry * HEAP_BYTES_PER_TIMER
    cdef Py_ssize_t size = allocated_bytes(entry)
    return (size + 16 if entry.is_in_c_heap else allocated(size)) + indexes + reference_of(entry).value_bytes


cdef inline object value_of(const Entry* entry):
    if entry.has_object:
        return <object>object_of(entry)
    return to_bytes(payload_of(entry))


cdef inline bint has_large_value(const Entry* entry) noexcept:
    """Whether the value should be freed in steps. See `storage/discarded_values.py`."""
    if entry is NULL or reference_of(entry).value_bytes < LARGE_VALUE_BYTES:
        return False
    return not isinstance(<object>object_of(entry), (bytes, bytearray))


cdef inline void free_block(Entry* entry, bint is_in_c_heap) noexcept:
    if is_in_c_heap:
        PyMem_RawFree(entry)
    else:
        PyMem_Free(entry)


cdef inline void free_entry(Entry* entry) noexcept:
    cdef PyObject* value = object_of(entry)
    free_block(entry, entry.is_in_c_heap)
    Py_XDECREF(value)


cdef inline int decayed_frequency(const Entry* entry, int64_t steady_ms, lfu_settings) except -1:
    """See `LfuSettings.decayed`."""
    cdef int64_t idle_minutes = (steady_ms - entry.last_access_ms) // MINUTE_MS
    cdef int64_t period = lfu_settings.decay_minutes if idle_minutes > 0 else 0
    return max(entry.frequency - idle_minutes // period, 0) if period > 0 else entry.frequency


cdef inline int64_t coldness(const Entry* entry, int64_t steady_ms, lfu_settings) except -1:
    """See `KeyStore.coldness`."""
    cdef int64_t idle_ms = max(steady_ms - entry.last_access_ms, 0)
    if lfu_settings is None:
        return idle_ms
    cdef int64_t rarity = MAX_FREQUENCY - decayed_frequency(entry, steady_ms, lfu_settings)
    return (rarity << IDLE_BITS) + idle_ms


cdef inline int record_access(Entry* entry, int64_t steady_ms, lfu_settings) except -1:
    """See `LfuSettings.increased`. Without an LFU policy, `lfu_settings` is None."""
    cdef int frequency
    cdef double chance
    if lfu_settings is not None:
        frequency = decayed_frequency(entry, steady_ms, lfu_settings)
        if frequency < MAX_FREQUENCY:
            chance = 1 / (max(frequency - NEW_FREQUENCY, 0) * <double>lfu_settings.log_factor + 1)
            frequency += <double>lfu_settings.rng.random() < chance
        entry.frequency = frequency
    entry.last_access_ms = steady_ms
    return 0
