"""SCAN and KEYS, without an object for each key. `StoredKeys.scan` explains the cursor."""

from libc.stdint cimport INT64_MAX, int64_t, uint8_t, uint64_t
from libc.string cimport memcmp

from shoal.node.commands.native.call cimport DECLINED, DONE, FAILED, NativeCall, Outcome, handler
from shoal.node.dataset.native cimport hash_index
from shoal.node.dataset.native.glob_loops cimport Automaton
from shoal.node.dataset.native.key_entry cimport Entry, is_due, key_of, object_of
from shoal.node.dataset.native.key_table cimport SLOT_COUNT, next_slot
from shoal.node.dataset.native.slot_keys cimport Slot
from shoal.node.resp.native.buffer cimport (
    Buffer, Slice, append, contents, equals, is_keyword, literal, parse_integer, release, slice_of, to_bytes
)
from shoal.node.resp.native.writer cimport write_array, write_bulk, write_bulk_integer

from shoal.node.dataset.algorithms.glob import matcher_for
from shoal.node.dataset.structures.long_calls import let_threads_run
from shoal.node.dataset.types.value_type import VALUE_TYPES

cdef enum:
    DEFAULT_COUNT = 10
    KEYS_PER_STEP = 32768  # other threads run between steps


cdef struct Search:
    void* pattern  # an Automaton, or NULL
    void* classes  # a set of those with the wanted type, or NULL
    int64_t now_ms
    Py_ssize_t visited, found
    Buffer keys  # those that were found, as bulk strings
    bint needs_python


cdef Outcome scan(NativeCall call) except FAILED:
    cdef int64_t cursor = 0, count = DEFAULT_COUNT
    cdef Slice pattern = literal(b"*")
    cdef bytes type_name = None
    cdef int position
    if call.argc % 2 or not parse_integer(call.argv[1], &cursor):
        return DECLINED
    for position in range(2, call.argc, 2):
        if is_keyword(call.argv[position], b"match"):
            pattern = call.argv[position + 1]
        elif is_keyword(call.argv[position], b"type"):
            type_name = to_bytes(call.argv[position + 1]).lower()
        elif not is_keyword(call.argv[position], b"count"):
            return DECLINED
        elif not parse_integer(call.argv[position + 1], &count) or count < 1:
            return DECLINED
    if cursor < 0 or cursor // SLOT_COUNT >> hash_index.CURSOR_BITS:
        return DECLINED
    return _search(call, cursor, count, pattern, type_name, True)


cdef Outcome keys(NativeCall call) except FAILED:
    return _search(call, 0, INT64_MAX, call.argv[1], None, False)


cdef Outcome _search(
    NativeCall call, int64_t cursor, int64_t count, Slice pattern, bytes type_name, bint replies_cursor
) except FAILED:
    cdef Search search = Search(NULL, NULL, call.now_ms, 0, 0, Buffer(NULL, 0, 0), False)
    if call.db.hidden_bits:
        return DECLINED
    if not equals(pattern, literal(b"*")):
        matcher = matcher_for(to_bytes(pattern))
        if type(matcher) is not Automaton:
            return DECLINED
        search.pattern = <void*>matcher
    if type_name is not None:
        classes = {kind for kind, record in VALUE_TYPES.items() if record.name.lower() == type_name}
        search.classes = <void*>classes
    try:
        cursor = _visit_slots(call, &search, cursor, count)
        if search.needs_python:
            return DECLINED
        if replies_cursor:
            write_array(&call.reply, 2)
            write_bulk_integer(&call.reply, cursor)
        write_array(&call.reply, search.found)
        if search.found:
            append(&call.reply, contents(&search.keys))
        return DONE
    finally:
        release(&search.keys)


cdef int64_t _visit_slots(NativeCall call, Search* search, int64_t cursor, int64_t count) except -1:
    """Returns the next cursor."""
    cdef int number = cursor % SLOT_COUNT
    cdef uint64_t inner = _reverse_bits(cursor // SLOT_COUNT)
    cdef int64_t wanted, step_end = KEYS_PER_STEP
    cdef Slot* slot
    while not search.needs_python and (slot := next_slot(&call.store.table, number)) is not NULL:
        if search.visited >= count:
            return _reverse_bits(inner) * SLOT_COUNT + number
        inner = inner if slot.number == number else 0
        wanted = min(count, step_end) - search.visited
        inner = hash_index.scan(&slot.entries, key_of, inner, wanted, _visit, search)
        number = slot.number + (inner == 0)
        if search.visited >= step_end:
            step_end = search.visited + KEYS_PER_STEP
            let_threads_run()
    return 0


cdef int _visit(void* address, void* context) except -1:
    cdef Search* search = <Search*>context
    cdef Entry* entry = <Entry*>address
    cdef Slice key = key_of(entry)
    search.visited += 1
    if search.needs_python or (search.pattern is not NULL and not _matches(<Automaton>search.pattern, key)):
        return 0
    if is_due(entry, search.now_ms):
        search.needs_python = True
    elif search.classes is NULL or _class_of(entry) in <set>search.classes:
        write_bulk(&search.keys, key)
        search.found += 1


cdef inline type _class_of(const Entry* entry):
    return type(<object>object_of(entry)) if entry.has_object else bytes


cdef inline bint _matches(Automaton pattern, Slice key) except -1:
    """`Automaton.matches`"""
    cdef Slice prefix = slice_of(pattern._prefix)
    if not key.size or key.size < prefix.size or memcmp(key.data, prefix.data, prefix.size):
        return False
    return pattern.matches_after_prefix(<const uint8_t*>key.data, key.size)


cdef inline uint64_t _reverse_bits(uint64_t position) noexcept:
    cdef uint64_t result = 0
    cdef int _
    for _ in range(hash_index.CURSOR_BITS if position else 0):
        result, position = result << 1 | position & 1, position >> 1
    return result


HANDLERS |= {
    "SCAN": handler(scan),
    "KEYS": handler(keys),
}
