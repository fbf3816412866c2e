# The part of a blocking pop that does not block.

from shoal.node.commands.native.call cimport NativeCall
from shoal.node.commands.native.scores cimport parse_score
from shoal.node.dataset.native.key_entry cimport object_of
from shoal.node.resp.native.buffer cimport literal
from shoal.node.resp.native.writer cimport write_array, write_bulk


cdef inline bint has_valid_timeout(NativeCall call) except -1:
    cdef double seconds = 0
    return parse_score(call.argv[call.argc - 1], &seconds) and 0 <= seconds <= 1e9


cdef inline object first_container(NativeCall call, type kind):
    """Find the first key that exists, for a change. Returns None if the handler must decline."""
    cdef int position = 1
    while position < call.argc - 1 and call.look_up(position) and call.place.entry is NULL:
        position += 1
    if position == call.argc - 1 or not has_valid_timeout(call) or not call._may_change(position, kind):
        return None
    if call.place.entry is NULL or not call.place.entry.has_object:
        return None
    found = <object>object_of(call.place.entry)
    call.has_uncounted_change = True
    return None if type(found) is not kind or (call.held_values and id(found) in call.held_values) else found


cdef inline int begin_pop(NativeCall call, const char* name, int elements) except -1:
    """Start a reply of the key and so many elements, and propagate the pop that does not block."""
    write_array(&call.reply, 1 + elements)
    write_bulk(&call.reply, call.place.key)
    if call.is_propagating:
        write_array(&call.propagated, 2)
        write_bulk(&call.propagated, literal(name))
        write_bulk(&call.propagated, call.place.key)
    return 0
