"""BITCOUNT, BITPOS, BITOP and BITFIELD: the commands on many bits of a string."""

from cpython.bytearray cimport PyByteArray_AS_STRING, PyByteArray_FromStringAndSize
from libc.stdint cimport INT64_MIN, UINT64_MAX, int64_t, uint8_t, uint64_t
from libc.string cimport memcpy, memset

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_REPLY_BYTES, NativeCall, Outcome, handler
)
from shoal.node.commands.native.string_views cimport is_valid_bit, recount_string, view_string
from shoal.node.dataset.native.key_entry cimport NO_EXPIRY, Entry, expiry_of, is_due, object_of
from shoal.node.resp.native.buffer cimport Slice, is_keyword, literal, parse_integer
from shoal.node.resp.native.writer cimport write_array, write_bulk, write_integer, write_null

cdef enum:
    WORD_BITS = 64
    MAX_FIELDS = 32


cdef inline bint _bit_at(const char* data, int64_t offset) noexcept:
    return <uint8_t>data[offset >> 3] >> 7 - (offset & 7) & 1


cdef inline uint64_t _word_at(const char* data) noexcept:
    cdef uint64_t word = 0
    memcpy(&word, data, sizeof(word))
    return word


# --- BITCOUNT and BITPOS ---------------------------------------------------------------------------------


cdef struct Span:
    int64_t start, stop  # in bits


cdef bint _find_span(NativeCall call, int position, Slice* text, Span* span) except -1:
    """Look up the string, and read `[start [end [BYTE | BIT]]]`. Returns False unless the span has bits."""
    cdef int given = call.argc - position
    cdef int unit = 1 if given == 3 and is_keyword(call.argv[position + 2], b"bit") else 8
    cdef int64_t start = 0, end = -1
    if given > 3 or (given == 3 and unit == 8 and not is_keyword(call.argv[position + 2], b"byte")):
        return False
    if given > 0 and not parse_integer(call.argv[position], &start):
        return False
    if (given > 1 and not parse_integer(call.argv[position + 1], &end)) or end < start < 0:
        return False
    if not call.look_up(1) or not view_string(call.place.entry, text) or not text.size:
        return False
    cdef int64_t indexes = text.size * 8 // unit
    start = max(start + indexes, 0) if start < 0 else start
    end = max(end + indexes, 0) if end < 0 else min(end, indexes - 1)
    span[0] = Span(start * unit, (end + 1) * unit)
    return start <= end


cdef Outcome bitcount(NativeCall call) except FAILED:
    cdef Slice text
    cdef Span span
    if call.argc == 3 or not _find_span(call, 2, &text, &span):
        return DECLINED
    cdef int64_t at = span.start, count = 0
    while at < span.stop:
        while not at & 7 and at + WORD_BITS <= span.stop:
            count += _ones_in(_word_at(text.data + (at >> 3)))
            at += WORD_BITS
        count += at < span.stop and _bit_at(text.data, at)
        at += 1
    write_integer(&call.reply, count)
    call.count_read()
    return DONE


cdef inline int _ones_in(uint64_t word) noexcept:
    """Adds neighboring groups of bits. The CPU's own instruction is not in the baseline of x86-64."""
    word -= word >> 1 & 0x5555555555555555ULL
    word = (word & 0x3333333333333333ULL) + (word >> 2 & 0x3333333333333333ULL)
    return ((word + (word >> 4)) & 0x0F0F0F0F0F0F0F0FULL) * 0x0101010101010101ULL >> 56


cdef Outcome bitpos(NativeCall call) except FAILED:
    cdef Slice text
    cdef Span span
    cdef int64_t wanted = 0
    if not parse_integer(call.argv[2], &wanted) or not 0 <= wanted <= 1:
        return DECLINED
    if not _find_span(call, 3, &text, &span):
        return DECLINED
    cdef uint64_t others = wanted - 1
    cdef int64_t at = span.start
    while at < span.stop and _bit_at(text.data, at) != wanted:
        at += 1
        while not at & 7 and at + WORD_BITS <= span.stop and _word_at(text.data + (at >> 3)) == others:
            at += WORD_BITS
    write_integer(&call.reply, -1 if at == span.stop and (wanted or call.argc > 4) else at)
    call.count_read()
    return DONE


# --- BITOP -----------------------------------------------------------------------------------------------


cdef enum Operation:
    AND, OR, XOR, NOT
    DIFF, DIFF1, ANDOR  # these combine the first string with the union of the others
    ONE, OTHER


cdef Operation _parse_operation(Slice name) noexcept:
    if name.size == 5 and name.data[4] == c'1' and is_keyword(Slice(name.data, 4), b"diff"):
        return DIFF1
    if is_keyword(name, b"and") or is_keyword(name, b"andor"):
        return AND if name.size == 3 else ANDOR
    if is_keyword(name, b"or") or is_keyword(name, b"xor"):
        return OR if name.size == 2 else XOR
    if is_keyword(name, b"one"):
        return ONE
    return NOT if is_keyword(name, b"not") else DIFF if is_keyword(name, b"diff") else OTHER


cdef Outcome bitop(NativeCall call) except FAILED:
    cdef Operation operation = _parse_operation(call.argv[1])
    cdef bint is_recent = operation >= DIFF, has_others = DIFF <= operation <= ANDOR
    cdef Py_ssize_t size = 0
    cdef Slice text
    cdef int position
    if operation == OTHER or (operation == NOT and call.argc > 4) or (has_others and call.argc < 5):
        return DECLINED
    for position in range(3, call.argc):
        if not call.look_up(position) or not view_string(call.place.entry, &text):
            return DECLINED
        size = max(size, text.size)
    if not size or (is_recent and call.is_propagating and size > MAX_REPLY_BYTES):
        return DECLINED
    if not call.look_up_for_change(2):
        return DECLINED

    result = PyByteArray_FromStringAndSize(NULL, size)
    cdef char* data = PyByteArray_AS_STRING(result)
    cdef bytearray seen = bytearray(size) if operation == ONE else None
    memset(data, 0xFF if operation in (AND, NOT) else 0, size)
    for position in reversed(range(3, call.argc)):
        call.look_up(position)
        call.count_read()
        view_string(call.place.entry, &text)
        if operation == ONE:
            _keep_unique(data, PyByteArray_AS_STRING(seen), text)
        else:
            _combine(data, size, text, OR if has_others and position > 3 else operation)
    write_integer(&call.reply, size)
    if is_recent and call.is_propagating:  # older replicas do not know the operation
        write_array(&call.propagated, 3)
        write_bulk(&call.propagated, literal(b"SET"))
        write_bulk(&call.propagated, call.argv[2])
        write_bulk(&call.propagated, Slice(data, size))
    call.look_up(2)
    call.add(result)
    call.changed("set", 1)
    return DONE


cdef void _keep_unique(char* data, char* seen, Slice text) noexcept:
    """`seen` is the union of the strings so far. Of the bits in `text`, only those new to it stay set."""
    cdef Py_ssize_t at = 0
    cdef uint64_t word, new
    while at + 8 <= text.size:
        new = _word_at(text.data + at)
        word = (_word_at(data + at) | new) & ~(_word_at(seen + at) & new)
        memcpy(data + at, &word, 8)
        at += 8
    for at in range(at, text.size):
        data[at] = (data[at] | text.data[at]) & ~(seen[at] & text.data[at])
    _apply(seen, text, OR)


cdef void _combine(char* data, Py_ssize_t size, Slice text, Operation operation) noexcept:
    """`text` counts as padded with zeros. Each call of `_apply` becomes a loop without branches."""
    if operation == OR:
        _apply(data, text, OR)
    elif operation == XOR or operation == NOT:
        _apply(data, text, XOR)
    elif operation == DIFF1:
        _apply(data, text, DIFF1)
    else:
        if operation == DIFF:
            _apply(data, text, DIFF)
        else:
            _apply(data, text, AND)
        memset(data + text.size, 0, size - text.size)


cdef inline void _apply(char* data, Slice text, Operation operation) noexcept:
    cdef Py_ssize_t at = 0
    cdef uint64_t[2] words
    while at + 16 <= text.size:
        words[0] = _mix(_word_at(data + at), _word_at(text.data + at), operation)
        words[1] = _mix(_word_at(data + at + 8), _word_at(text.data + at + 8), operation)
        memcpy(data + at, words, 16)
        at += 16
    for at in range(at, text.size):
        data[at] = _mix(data[at], text.data[at], operation)


cdef inline uint64_t _mix(uint64_t old, uint64_t new, Operation operation) noexcept:
    if operation == DIFF or operation == DIFF1:
        return new & ~old if operation == DIFF else old & ~new
    return old & new if operation == AND else old | new if operation == OR else old ^ new


# --- BITFIELD --------------------------------------------------------------------------------------------


cdef enum Action:
    GET, SET, INCRBY


cdef enum Overflow:
    WRAP, SAT, FAIL


cdef struct Field:
    Action action
    Overflow overflow
    bint is_signed
    int64_t width, offset, operand


cdef int _parse_fields(NativeCall call, Field* fields) noexcept:
    """Returns their number, or 0 to decline."""
    cdef const Slice* word = call.argv + 2
    cdef const Slice* end = call.argv + call.argc
    cdef Overflow overflow = WRAP
    cdef Action action
    cdef int count = 0
    while end - word >= 2 and count < MAX_FIELDS:
        if is_keyword(word[0], b"overflow"):
            overflow = SAT if is_keyword(word[1], b"sat") else FAIL if is_keyword(word[1], b"fail") else WRAP
            if overflow == WRAP and not is_keyword(word[1], b"wrap"):
                return 0
            word += 2
            continue
        action = SET if is_keyword(word[0], b"set") else INCRBY if is_keyword(word[0], b"incrby") else GET
        if (action == GET and not is_keyword(word[0], b"get")) or end - word < 3 + (action != GET):
            return 0
        fields[count] = Field(action, overflow, False, 0, 0, 0)
        if not _parse_field(word + 1, fields + count):
            return 0
        word += 3 + (action != GET)
        count += 1
    return count if word == end else 0


cdef bint _parse_field(const Slice* words, Field* field) noexcept:
    """Read `encoding offset [operand]`."""
    cdef bint counts_fields = words[1].size > 0 and words[1].data[0] == c'#'
    if not words[0].size or words[0].data[0] not in b"iu":
        return False
    if not parse_integer(Slice(words[0].data + 1, words[0].size - 1), &field.width):
        return False
    if not parse_integer(Slice(words[1].data + counts_fields, words[1].size - counts_fields), &field.offset):
        return False
    field.is_signed = words[0].data[0] == c'i'
    if not 0 < field.width < WORD_BITS + field.is_signed or field.offset >> 32:
        return False
    field.offset *= field.width if counts_fields else 1
    if field.action != GET and not parse_integer(words[2], &field.operand):
        return False
    # As in Redis, SET may take a lower number for one that is too high. Python has that rule.
    return field.action != SET or field.operand >= (INT64_MIN // 2 if field.is_signed else 0)


cdef Outcome bitfield(NativeCall call) except FAILED:
    return _run_fields(call, may_write=True)


cdef Outcome bitfield_ro(NativeCall call) except FAILED:
    return _run_fields(call, may_write=False)


cdef Outcome _run_fields(NativeCall call, bint may_write) except FAILED:
    """A read finds zeros after the end of the string."""
    cdef Field[MAX_FIELDS] fields
    cdef int index, count = _parse_fields(call, fields)
    cdef int64_t written_bits = 0
    cdef Slice text
    if not count:
        return DECLINED
    for index in range(count):
        if not is_valid_bit(call, fields[index].offset):
            return DECLINED
        if fields[index].action != GET:
            written_bits = max(written_bits, fields[index].offset + fields[index].width)
    if written_bits:
        return _write_fields(call, fields, count, (written_bits + 7) >> 3) if may_write else DECLINED
    if not call.look_up(1) or not view_string(call.place.entry, &text):
        return DECLINED
    _reply_with_fields(call, text, fields, count, False)
    call.count_read()
    return DONE


cdef Outcome _write_fields(NativeCall call, const Field* fields, int count, int64_t size) except FAILED:
    """The string becomes a `bytearray` of at least `size` bytes."""
    cdef Slice text
    if not call.look_up_for_change(1) or not view_string(call.place.entry, &text):
        return DECLINED
    cdef Entry* old = call.place.entry
    cdef bint is_mutable = old is not NULL and old.has_object and type(<object>object_of(old)) is bytearray
    cdef int64_t growth = max(size - text.size, 0)
    if growth > MAX_REPLY_BYTES:
        return DECLINED
    if is_mutable:
        value = <object>object_of(old)
        if call.held_values and id(value) in call.held_values:
            return DECLINED
    elif text.size > MAX_REPLY_BYTES or (old is not NULL and is_due(old, call.now_ms)):
        return DECLINED
    else:
        value = PyByteArray_FromStringAndSize(text.data, text.size)
    if growth:
        value.extend(bytes(growth))
    text = Slice(PyByteArray_AS_STRING(value), text.size + growth)
    cdef int written = _reply_with_fields(call, text, fields, count, growth > 0)
    if is_mutable:
        recount_string(call, <bytearray>value, growth > 0)
        call.touch()
    else:
        call.store_value(value, NO_EXPIRY if old is NULL else expiry_of(old))
    call.changed("setbit", written or growth > 0)
    return DONE


cdef int _reply_with_fields(
    NativeCall call, Slice text, const Field* fields, int count, bint has_grown
) except -1:
    """Run the operations, and return how many count as changes."""
    cdef int index, written = 0
    write_array(&call.reply, count)
    for index in range(count):
        written += _run_field(call, text, fields + index, has_grown)
    return written


cdef bint _run_field(NativeCall call, Slice text, const Field* field, bint has_grown) except -1:
    """Returns whether it counts as a change. Values count from the least one, so that no sum overflows."""
    cdef uint64_t top = UINT64_MAX >> WORD_BITS - field.width, zero = top // 2 + 1 if field.is_signed else 0
    cdef uint64_t old = 0, operand = <uint64_t>field.operand
    cdef char* data = <char*>text.data
    cdef int64_t at
    for at in range(field.offset, field.offset + field.width):
        old = old << 1 | (at >> 3 < text.size and _bit_at(data, at))
    old ^= zero
    cdef uint64_t base = zero if field.action == SET else old, new = base + operand & top
    cdef bint overflows = -operand > base if field.operand < 0 else operand > top - base
    if overflows and field.overflow == FAIL:
        write_null(&call.reply, call.resp)
        return False
    if overflows and field.overflow == SAT:
        new = 0 if field.operand < 0 else top
    for at in range(field.width if new != old else 0):
        if (new ^ old) >> field.width - 1 - at & 1:
            data[field.offset + at >> 3] ^= 0x80 >> (field.offset + at & 7)
    write_integer(&call.reply, <int64_t>((new if field.action == INCRBY else old) - zero))
    return new != old or (has_grown and field.action != GET)


HANDLERS |= {
    "BITCOUNT": handler(bitcount),
    "BITFIELD": handler(bitfield),
    "BITFIELD_RO": handler(bitfield_ro),
    "BITOP": handler(bitop),
    "BITPOS": handler(bitpos),
}
