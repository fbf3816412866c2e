# What the parts of the compiled dispatcher pass to each other.

from libc.stdint cimport int64_t

from shoal.node.resp.native.buffer cimport Buffer, Slice, append, contents, literal, release, to_bytes

cdef enum:
    MAX_KEPT_BYTES = 32 * 1024  # a larger buffer is freed after use

cdef enum:
    # Results of a check that are not slots
    REFUSED = -1
    NO_SLOT = -3


cdef struct Request:
    void* command  # a borrowed `Command`
    const Slice* argv
    int argc
    int slot  # of the first key
    bint spans_slots  # only a single shard allows that
    Slice encoded  # the bytes that the client sent, if they are at hand
    Py_ssize_t reply_bytes
    int64_t nanoseconds  # only in a transaction


cdef struct Unit:
    # Writes that are propagated together. All zeros is an empty unit.
    Buffer encoded  # MULTI and the writes
    Py_ssize_t count


cdef inline list arguments_of(const Slice* argv, Py_ssize_t argc):
    return [to_bytes(argv[index]) for index in range(argc)]


cdef inline int add_writes(Unit* unit, Slice writes, Py_ssize_t count) except -1:
    if not unit.count:
        append(&unit.encoded, _multi())
    append(&unit.encoded, writes)
    unit.count += count
    return 0


cdef inline Slice writes_of(const Unit* unit) noexcept:
    cdef Py_ssize_t start = _multi().size if unit.count else 0
    return Slice(unit.encoded.data + start, unit.encoded.size - start)


cdef inline int append_unit(Buffer* out, const Unit* unit) except -1:
    """Several writes become a transaction."""
    if unit.count > 1:
        append(out, contents(&unit.encoded))
        return append(out, literal(b"*1\r\n$4\r\nEXEC\r\n"))
    return append(out, writes_of(unit)) if unit.count else 0


cdef inline void clear_unit(Unit* unit) noexcept:
    unit.encoded.size = unit.count = 0
    trim(&unit.encoded)


cdef inline void trim(Buffer* buffer) noexcept:
    if buffer.capacity > MAX_KEPT_BYTES:
        release(buffer)


cdef inline Slice _multi() noexcept:
    return literal(b"*1\r\n$5\r\nMULTI\r\n")
