"""Short strings on their way between a store and RDB data, without a Python object for each."""

cimport cython
from libc.string cimport memcpy

from shoal.node.dataset.native.key_entry cimport NO_EXPIRY
from shoal.node.resp.native.buffer cimport release, reserve, to_bytes

from shoal.node.dataset.storage import records
from shoal.node.dataset.storage.records import NO_ACCESS_INFO, AccessInfo

cdef Py_ssize_t FRAMING_BYTES = records.FRAMING_BYTES
cdef Py_ssize_t MAX_BATCH_KEYS = records.MAX_BATCH_KEYS, MAX_BATCH_BYTES = records.MAX_BATCH_BYTES


@cython.final
cdef class StringBatch:
    """See `storage/records.py`. This version also holds keys with an expiry or a last access.

    In the buffer, each record is followed by its key and its value.
    """

    def __dealloc__(self):
        release(&self.buffer)

    def __len__(self):
        return self.count

    def records(self):
        cdef Py_ssize_t offset = 0
        cdef StringRecord record
        found = []
        while self.read(&offset, &record):
            found.append(record_with(&record, to_bytes(record.value)))
        return found

    cdef int add(self, const StringRecord* record) except -1:
        cdef Py_ssize_t size = record.key.size + record.value.size
        cdef char* start = reserve(&self.buffer, sizeof(StringRecord) + size)
        memcpy(start, record, sizeof(StringRecord))
        memcpy(start + sizeof(StringRecord), record.key.data, record.key.size)
        memcpy(start + sizeof(StringRecord) + record.key.size, record.value.data, record.value.size)
        self.buffer.size += sizeof(StringRecord) + size
        self.size += FRAMING_BYTES + size
        self.count += 1

    cdef bint read(self, Py_ssize_t* offset, StringRecord* record) noexcept:
        """Read the record at an offset, which starts at 0, and advance it. Returns False at the end."""
        if offset[0] == self.buffer.size:
            return False
        memcpy(record, self.buffer.data + offset[0], sizeof(StringRecord))
        record.key.data = self.buffer.data + offset[0] + sizeof(StringRecord)
        record.value.data = record.key.data + record.key.size
        offset[0] += sizeof(StringRecord) + record.key.size + record.value.size
        return True

    cdef bint is_full(self) noexcept:
        return self.count >= MAX_BATCH_KEYS or self.size >= MAX_BATCH_BYTES


cdef tuple record_with(const StringRecord* record, value):
    """Convert a record to a Python `Record` with the given value."""
    access = NO_ACCESS_INFO
    if record.frequency != UNKNOWN:
        access = AccessInfo(None, record.frequency)
    elif record.idle_seconds != UNKNOWN:
        access = AccessInfo(record.idle_seconds, None)
    return to_bytes(record.key), value, None if record.expiry_ms == NO_EXPIRY else record.expiry_ms, access
