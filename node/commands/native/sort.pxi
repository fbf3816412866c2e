"""SORT and SORT_RO. Patterns are left to Python in a cluster, and for a user with ACL rules."""

cimport cython
from libc.stdint cimport int64_t
from libc.stdlib cimport qsort
from libc.string cimport memcmp

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_ELEMENTS, MAX_REPLY_BYTES, NativeCall, Outcome, handler
)
from shoal.node.commands.native.scores cimport parse_score
from shoal.node.dataset.native.key_entry cimport Entry, is_due, record_access, value_of
from shoal.node.dataset.native.key_table cimport Place, locate
from shoal.node.dataset.native.slots cimport slot_of
from shoal.node.dataset.native.table_values cimport HashValue, SetValue
from shoal.node.resp.native.buffer cimport (
    Buffer, Slice, is_keyword, parse_integer, release, reserve, slice_of, to_bytes
)
from shoal.node.resp.native.writer cimport write_array, write_bulk, write_integer, write_null

from shoal.node.dataset.types.hashes import ExpiringHash
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.sorted_sets import SortedSet


cdef struct Weighed:
    double weight
    Slice text
    Py_ssize_t position


cdef int _compare(const void* first, const void* second) noexcept nogil:
    cdef const Weighed* one = <const Weighed*>first
    cdef const Weighed* other = <const Weighed*>second
    if one.weight != other.weight:
        return -1 if one.weight < other.weight else 1
    cdef int order = memcmp(one.text.data, other.text.data, min(one.text.size, other.text.size))
    return order if order else (one.text.size > other.text.size) - (one.text.size < other.text.size)


@cython.final
@cython.internal
cdef class Pattern:
    """That of BY or GET. `before` is None if it has no star."""

    cdef bytes before, after, field
    cdef bint is_element

    def __cinit__(self, bytes text not None):
        before, star, after = text.partition(b"*")
        key_suffix, _, self.field = after.partition(b"->")
        self.before = before if star else None
        self.after = key_suffix if self.field else after
        self.is_element = text == b"#"


@cython.final
@cython.internal
cdef class Sort:
    """One command. Nothing is counted until it is clear that Python is not needed."""

    cdef NativeCall call
    cdef Pattern by
    cdef list gets
    cdef int64_t offset, count
    cdef bint is_descending, is_alpha
    cdef int destination  # its position, or 0
    cdef Buffer weighed
    cdef Buffer entries  # a pointer for each key that a pattern has named, or NULL if it is missing

    def __dealloc__(self):
        release(&self.weighed)
        release(&self.entries)

    cdef bint parse(self, bint may_store) except -1:
        cdef const Slice* argv = self.call.argv
        cdef int at = 2, left
        self.gets = []
        self.count = -1
        while at < self.call.argc:
            left = self.call.argc - at - 1
            if is_keyword(argv[at], b"asc") or is_keyword(argv[at], b"desc"):
                self.is_descending = is_keyword(argv[at], b"desc")
                at += 1
            elif is_keyword(argv[at], b"alpha"):
                self.is_alpha = True
                at += 1
            elif is_keyword(argv[at], b"limit") and left >= 2:
                at += 3
                if not parse_integer(argv[at - 2], &self.offset):
                    return False
                if not parse_integer(argv[at - 1], &self.count):
                    return False
            elif is_keyword(argv[at], b"store") and left and may_store:
                self.destination = at + 1
                at += 2
            elif is_keyword(argv[at], b"by") and left and self.by is None:
                self.by = Pattern(to_bytes(argv[at + 1]))
                at += 2
            elif is_keyword(argv[at], b"get") and left:
                self.gets.append(Pattern(to_bytes(argv[at + 1])))
                at += 2
            else:
                return False
        if not self.gets and not self.has_weights():
            return True
        session = self.call.session
        return not (session.restricted or session.is_clustered or (self.is_alpha and self.has_weights()))

    cdef bint has_weights(self) noexcept:
        return self.by is not None and self.by.before is not None

    cdef list ordered(self, value):
        """Returns None if the handler must decline, as the next methods do."""
        if value is None:
            return []
        if type(value) not in (ListValue, SetValue, SortedSet) or len(value) > MAX_ELEMENTS:
            return None
        cdef list elements = list(value.scores if type(value) is SortedSet else value)
        if self.has_weights() or (self.by is None and not self.is_alpha):
            elements = self._by_weight(elements)
        elif self.by is None or type(value) is SetValue:
            elements.sort()
        if elements is not None and self.is_descending:
            elements.reverse()
        return elements

    cdef list _by_weight(self, list elements):
        cdef Weighed* items = <Weighed*>reserve(&self.weighed, len(elements) * sizeof(Weighed))
        cdef Py_ssize_t at
        for at in range(len(elements)):
            items[at] = Weighed(0, slice_of(<bytes>elements[at]), at)
            text = elements[at] if self.by is None else self._resolve(self.by, <bytes>elements[at])
            if text is NotImplemented or (text and not parse_score(slice_of(<bytes>text), &items[at].weight)):
                return None
        qsort(items, len(elements), sizeof(Weighed), _compare)
        return [elements[items[at].position] for at in range(len(elements))]

    cdef list results(self, list elements):
        """Apply LIMIT and GET."""
        cdef int64_t first = min(max(self.offset, 0), len(elements))
        cdef int64_t count = len(elements) if self.count < 0 else min(self.count, len(elements))
        elements = elements[first : first + count]
        if not self.gets:
            return elements
        if len(elements) * len(self.gets) > 4 * MAX_ELEMENTS:
            return None
        found = [self._resolve(pattern, element) for element in elements for pattern in self.gets]
        for text in found:
            if text is NotImplemented:
                return None
        return found

    cdef object _resolve(self, Pattern pattern, bytes element):
        """Returns `bytes`, None, or NotImplemented if the handler must decline."""
        if pattern.before is None:
            return element if pattern.is_element else None
        cdef bytes key = pattern.before + element + pattern.after
        cdef Place place
        cdef Entry* entry = locate(&self.call.store.table, slice_of(key), slot_of(slice_of(key)), &place)
        (<Entry**>reserve(&self.entries, sizeof(Entry*)))[0] = entry
        self.entries.size += sizeof(Entry*)
        if entry is NULL:
            return NotImplemented if self.call.reports_misses else None
        value = value_of(entry)
        if is_due(entry, self.call.now_ms) or type(value) is ExpiringHash or type(value) is bytearray:
            return NotImplemented
        if pattern.field:
            return value.get(pattern.field) if type(value) is HashValue else None
        return value if type(value) is bytes else None

    cdef int count_reads(self) except -1:
        cdef Entry* entry
        self.call.look_up(1)
        self.call.count_read()
        for entry in (<Entry**>self.entries.data)[:self.entries.size // sizeof(Entry*)]:
            if entry is NULL:
                self.call.misses += 1
            else:
                self.call.hits += 1
                record_access(entry, self.call.steady_ms, self.call.lfu_settings)


cdef Outcome sort(NativeCall call) except FAILED:
    return _sort(call, may_store=True)


cdef Outcome sort_ro(NativeCall call) except FAILED:
    return _sort(call, may_store=False)


cdef Outcome _sort(NativeCall call, bint may_store) except FAILED:
    cdef Sort request = Sort.__new__(Sort)
    request.call = call
    if not request.parse(may_store):
        return DECLINED
    if request.destination and not call.look_up_for_change(request.destination):
        return DECLINED
    cdef list elements = request.ordered(call.find())
    if elements is None or (elements := request.results(elements)) is None:
        return DECLINED
    if request.destination:
        write_integer(&call.reply, len(elements))
    elif not _reply(call, elements):
        return DECLINED
    request.count_reads()
    if request.destination:
        _store(call, request.destination, elements)
    return DONE


cdef bint _reply(NativeCall call, list elements) except -1:
    cdef Py_ssize_t limit = call.reply.size + MAX_REPLY_BYTES
    write_array(&call.reply, len(elements))
    for element in elements:
        if element is None:
            write_null(&call.reply, call.resp)
        elif call.reply.size + len(<bytes>element) > limit:
            return False
        else:
            write_bulk(&call.reply, slice_of(<bytes>element))
    return True


cdef int _store(NativeCall call, int position, list elements) except -1:
    value = ListValue([element or b"" for element in elements])
    call.look_up(position)
    if elements:
        call.add(value)
        call.changed("sortstore", len(elements))
    elif call.place.entry is not NULL:
        call.remove()
        call.changed("del", 1)


HANDLERS |= {
    "SORT": handler(sort),
    "SORT_RO": handler(sort_ro),
}
