# Reads a string in any of its forms, checks offsets into it, and counts its memory.

from libc.stdint cimport int64_t

from shoal.node.commands.native.call cimport NativeCall
from shoal.node.dataset.native.allocation cimport allocated
from shoal.node.dataset.native.key_entry cimport Entry, object_of, payload_of, reference_of
from shoal.node.resp.native.buffer cimport Slice, literal, slice_of

cdef enum:
    LOWEST_MAX_BULK_BYTES = 1024 * 1024  # as in `resp/limits.py`


cdef inline bint is_valid_bit(NativeCall call, int64_t offset) except -1:
    """Whether `proto-max-bulk-len` allows this bit offset. Python is asked only if that is in doubt."""
    return offset >= 0 and (offset >> 3 < LOWEST_MAX_BULK_BYTES or offset >> 3 < call.session.max_bulk_bytes)


cdef inline bint view_string(const Entry* entry, Slice* text) except -1:
    """Returns False if the value is not a string. A missing key reads as empty."""
    if entry is NULL or not entry.has_object:
        text[0] = literal(b"") if entry is NULL else payload_of(entry)
        return True
    value = <object>object_of(entry)
    if type(value) is bytes:
        text[0] = slice_of(<bytes>value)
    elif type(value) is bytearray:
        text[0] = Slice(<const char*><bytearray>value, len(<bytearray>value))
    else:
        return False
    return True


cdef inline int recount_string(NativeCall call, bytearray value, bint may_have_resized) except -1:
    """`recount` for the string at `place`, which has changed in place."""
    cdef Py_ssize_t counted = reference_of(call.place.entry).value_bytes
    call.count_growth(allocated(value.__sizeof__()) - counted if may_have_resized else 0)
    return 0
