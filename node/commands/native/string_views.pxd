# Reads a string in any of its forms.

from shoal.node.dataset.native.key_entry cimport Entry, object_of, payload_of
from shoal.node.resp.native.buffer cimport Slice, literal, slice_of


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
