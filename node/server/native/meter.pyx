"""The compiled counterpart of `monitoring/meter.py`. Its slot counters are exact under any load."""

cimport cython
from cpython.buffer cimport PyBUF_WRITABLE, PyBuffer_Release, PyObject_GetBuffer
from libc.stdint cimport INT64_MAX

from shoal.node.dataset.native.hash_index cimport prefetch_memory
from shoal.node.dataset.native.slots cimport slot_of
from shoal.node.resp.native.buffer cimport slice_of
from shoal.node.server.native.attributes cimport Attribute, attribute, load

from shoal.cluster import slots
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.monitoring import hot_keys
from shoal.node.server.monitoring.meter import named_keys

cdef Attribute KEY_POSITION = attribute(CommandEntry, "key_position")
cdef Attribute COUNT_POSITION = attribute(CommandEntry, "count_position")
cdef Attribute KEY_SLICE = attribute(CommandEntry, "key_slice")

cdef size_t SLOT_COUNT = slots.SLOT_COUNT
cdef Py_ssize_t MAX_KEY_BYTES = hot_keys.MAX_KEY_BYTES
cdef Py_ssize_t MAX_WAITING_SAMPLES = hot_keys.MAX_WAITING_SAMPLES

cdef enum:
    MAX_CHARGES = 32


cdef struct Charge:
    int slot
    Usage usage


@cython.final
@cython.no_gc_clear
cdef class Meter:
    def __cinit__(self, rates, rng):
        self._rates = rates
        self._samples = rates.samples
        self._random = rng.getrandbits(64)
        self._profile_gap = INT64_MAX

    def __dealloc__(self):
        PyBuffer_Release(&self._cells)

    def restart(self, counters, profile):
        cdef unsigned char start
        self.rows = NULL
        PyBuffer_Release(&self._cells)
        if counters is not None:
            # Not `cells`: CPython can crash when it collects a cycle with an exported memoryview.
            PyObject_GetBuffer(counters.memory, &self._cells, PyBUF_WRITABLE)
            start = counters.start
            if <size_t>self._cells.len < start * sizeof(uint64_t) + SLOT_COUNT * sizeof(Usage):
                raise ValueError("the slot counters are too small")
            self.rows = <Usage*>(<uint64_t*>self._cells.buf + start)
        self._threshold = _threshold(self._rates.probability)
        self._profile_gap = INT64_MAX if profile is None else profile.sampler.gap
        self.profile = profile
        self.is_on = counters is not None or self._threshold > 0 or profile is not None

    def count(self, list calls not None, int64_t shared_bytes):
        cdef int64_t nanoseconds, reply_bytes, count = max(len(calls), 1)
        cdef int64_t each_bytes = shared_bytes // count
        cdef int64_t remainder = shared_bytes % count
        cdef size_t slot
        cdef Usage usage
        # The rows are rarely in the CPU cache, so each is fetched now and charged later.
        cdef Charge[MAX_CHARGES] charges
        cdef int waiting = 0
        for db, entry, arguments, known_slot, nanoseconds, reply_bytes, is_resumed in calls:
            argv = arguments if type(arguments) is list else list(arguments)
            usage = Usage(nanoseconds, 0, reply_bytes + each_bytes + remainder, 0)
            remainder = 0
            if not is_resumed:
                usage.bytes_in = _request_bytes(argv)
            if self.rows is not NULL:
                slot = _slot(entry, argv) if known_slot is None else <Py_ssize_t>known_slot
                if slot < SLOT_COUNT:
                    prefetch_memory(self.rows + slot)
                    charges[waiting] = Charge(slot, usage)
                    waiting += 1
                if waiting == MAX_CHARGES:
                    _charge_all(self, charges, waiting)
                    waiting = 0
            if is_sample(self):
                self.add_sample(db, named_keys(entry, argv), usage)
        del calls[:]
        _charge_all(self, charges, waiting)

    cdef int add_sample(self, db, list keys, Usage usage) except -1:
        """A resumed command has no request, and is not another access."""
        if self._random >> 32 < self._threshold and usage.bytes_in:
            for key in keys:
                self._samples.append((db.index, key if len(key) <= MAX_KEY_BYTES else key[:MAX_KEY_BYTES]))
            if len(self._samples) >= MAX_WAITING_SAMPLES:
                self._rates.count_samples()
                self._threshold = _threshold(self._rates.probability)
        if self._profile_gap < 0:
            weight, self._profile_gap = self.profile.sampler.take()
            size = usage.bytes_in + usage.bytes_out
            self.profile.add(db, keys, weight * usage.nanoseconds, weight * size)


cdef inline void _charge_all(Meter meter, const Charge* charges, int count) noexcept:
    cdef int index
    for index in range(count):
        charge(meter, charges[index].slot, charges[index].usage)


cdef inline uint64_t _threshold(double probability) noexcept:
    return <uint64_t>(probability * 0x100000000ULL)


cdef Py_ssize_t _request_bytes(list argv) except -1:
    cdef Py_ssize_t length, size = header_bytes(len(argv))
    for argument in argv:
        length = len(<bytes>argument) if type(argument) is bytes else len(argument)
        size += header_bytes(length) + length + 2
    return size


cdef Py_ssize_t _slot(entry, list argv) except -1:
    """`CommandEntry.slot` for a command that has run, so that its first key decides."""
    cdef Py_ssize_t position = load(entry, KEY_POSITION), count_at = load(entry, COUNT_POSITION)
    if 0 < count_at < len(argv) and argv[count_at] == b"1":
        position = count_at + 1
    elif load(entry, KEY_SLICE) is not None:
        position = load(entry, KEY_SLICE).start
    if 0 < position < len(argv):
        key = argv[position]
        if type(key) is bytes:
            return slot_of(slice_of(<bytes>key))
    return entry.slot(argv)
