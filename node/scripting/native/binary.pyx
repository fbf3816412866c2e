"""The fast paths of `lua/bit.lua` and `lua/struct.lua`."""

from libc.math cimport fabs, isnan, rint
from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t
from libc.string cimport memchr

from shoal.node.scripting.native.lua cimport (
    DECLINED, MAX_TEXT_BYTES, NIL, NUMBER, Double, Input, Single, Text, add_byte, add_bytes, add_function,
    add_unsigned, begin_text, lua, open_input, push_text, take_unsigned,
)

cdef double MAX_WORD_INPUT = 2.0**51, MAX_EXACT = 2.0**53


# --- bit -------------------------------------------------------------------------------------------------


cdef enum Operation:
    TOBIT, BNOT, BAND, BOR, BXOR, LSHIFT, RSHIFT, ARSHIFT, ROL, ROR


cdef inline int _operate(State* state, Operation operation) noexcept nogil:
    cdef int index, count = lua.gettop(state)
    cdef uint32_t word, result = 0
    if not count or (operation < BAND and count != 1) or (operation > BXOR and count != 2):
        return DECLINED
    for index in range(1, count + 1):
        if lua.type(state, index) != NUMBER or not fabs(lua.tonumber(state, index)) < MAX_WORD_INPUT:
            return DECLINED
        word = <uint32_t><int64_t>rint(lua.tonumber(state, index))
        result = word if index == 1 else _combine(operation, result, word)
    lua.pushnumber(state, <int32_t>(~result if operation == BNOT else result))
    return 1


cdef inline uint32_t _combine(Operation operation, uint32_t first, uint32_t second) noexcept nogil:
    cdef int count = second & 31
    if operation <= BXOR:
        return first & second if operation == BAND else first | second if operation == BOR else first ^ second
    if operation == ARSHIFT:
        return <int32_t>first >> count
    if operation == LSHIFT or operation == RSHIFT:
        return first << count if operation == LSHIFT else first >> count
    count = count if operation == ROL else -count & 31
    return first << count | first >> (-count & 31)


cdef int _tobit(State* state) noexcept nogil:
    return _operate(state, TOBIT)


cdef int _bnot(State* state) noexcept nogil:
    return _operate(state, BNOT)


cdef int _band(State* state) noexcept nogil:
    return _operate(state, BAND)


cdef int _bor(State* state) noexcept nogil:
    return _operate(state, BOR)


cdef int _bxor(State* state) noexcept nogil:
    return _operate(state, BXOR)


cdef int _lshift(State* state) noexcept nogil:
    return _operate(state, LSHIFT)


cdef int _rshift(State* state) noexcept nogil:
    return _operate(state, RSHIFT)


cdef int _arshift(State* state) noexcept nogil:
    return _operate(state, ARSHIFT)


cdef int _rol(State* state) noexcept nogil:
    return _operate(state, ROL)


cdef int _ror(State* state) noexcept nogil:
    return _operate(state, ROR)


cdef void add_bit_functions(State* state) noexcept nogil:
    add_function(state, b"tobit", _tobit)
    add_function(state, b"bnot", _bnot)
    add_function(state, b"band", _band)
    add_function(state, b"bor", _bor)
    add_function(state, b"bxor", _bxor)
    add_function(state, b"lshift", _lshift)
    add_function(state, b"rshift", _rshift)
    add_function(state, b"arshift", _arshift)
    add_function(state, b"rol", _rol)
    add_function(state, b"ror", _ror)


# --- struct, without alignment and integers of more than eight bytes -------------------------------------


cdef struct Item:
    char kind  # 0 at the end, and `?` for what the fast path lacks
    Py_ssize_t size
    bint is_little_endian


cdef void _next_item(Input* format, Item* item) noexcept nogil:
    while format.at[0] in b" <>":
        if format.at[0] != c' ':
            item.is_little_endian = format.at[0] == c'<'
        format.at += 1
    if format.at == format.end:
        item.kind = 0
        return
    item.kind = format.at[0]
    item.size = _usual_size(format.at[0])
    format.at += 1
    if item.kind in b"ciI" and c'0' <= format.at[0] <= c'9':
        item.size = 0
        while c'0' <= format.at[0] <= c'9' and item.size <= MAX_TEXT_BYTES:
            item.size = item.size * 10 + format.at[0] - c'0'
            format.at += 1
    if item.size > MAX_TEXT_BYTES or (item.kind not in b"cs" and not 0 < item.size <= 8):
        item.kind = c'?'


cdef inline int _usual_size(char kind) noexcept nogil:
    if kind in b"lLTd":
        return 8
    return 4 if kind in b"iIf" else 2 if kind in b"hH" else 1 if kind in b"bBcx" else 0


cdef int pack_struct(State* state) noexcept nogil:
    cdef int argument = 1, count = lua.gettop(state)
    cdef Item item = Item(0, 0, True)
    cdef Input format
    cdef Text out
    if not open_input(state, 1, &format):
        return DECLINED
    begin_text(state, &out)
    while out.size <= MAX_TEXT_BYTES:
        _next_item(&format, &item)
        if not item.kind:
            return push_text(&out)
        argument += item.kind != c'x'
        if item.kind == c'?' or argument > count or not _pack_item(&out, &item, argument):
            break
    return DECLINED


cdef bint _pack_item(Text* out, const Item* item, int argument) noexcept nogil:
    cdef Input text
    cdef Single short_form
    cdef Double form
    if item.kind == c'x':
        add_byte(out, 0)
        return True
    if item.kind in b"cs":
        if not open_input(out.state, argument, &text) or text.end - text.at < item.size:
            return False
        add_bytes(out, text.at, item.size or text.end - text.at + (item.kind == c's'))
        return True
    form.number = lua.tonumber(out.state, argument)
    if lua.type(out.state, argument) != NUMBER or not fabs(form.number) < MAX_EXACT:
        return False
    if item.kind == c'f':
        short_form.number = <float>form.number
        form.bits = short_form.bits
    elif item.kind != c'd':
        form.bits = <int64_t>form.number
    add_unsigned(out, form.bits, item.size, item.is_little_endian)
    return True


cdef int unpack_struct(State* state) noexcept nogil:
    """Takes a format, data and nil. Returns the results as a table."""
    cdef Item item = Item(0, 0, True)
    cdef Input format, data
    cdef int count = 0
    if not open_input(state, 1, &format) or not open_input(state, 2, &data) or lua.type(state, 3) != NIL:
        return DECLINED
    cdef const unsigned char* start = data.at
    lua.createtable(state, 4, 0)
    while True:
        _next_item(&format, &item)
        if not item.kind:
            lua.pushnumber(state, data.at - start + 1)
            lua.rawseti(state, -2, count + 1)
            return 1
        if item.kind == c'c' and not item.size:  # the previous result is its size
            item.size = _size_at(state, count)
            count -= 1
        if item.kind == c'?' or not 0 <= item.size <= data.end - data.at:
            return DECLINED
        if item.kind == c'x':
            data.at += 1
        elif _unpack_item(state, &data, &item):
            count += 1
            lua.rawseti(state, -2, count)
        else:
            return DECLINED


cdef Py_ssize_t _size_at(State* state, int position) noexcept nogil:
    """An element of the table on top, or -1 unless it is a size."""
    lua.rawgeti(state, -1, position)
    cdef double size = lua.tonumber(state, -1) if lua.type(state, -1) == NUMBER else -1
    lua.settop(state, -2)
    return <Py_ssize_t>size if 0 <= size <= MAX_TEXT_BYTES and size == <Py_ssize_t>size else -1


cdef bint _unpack_item(State* state, Input* data, const Item* item) noexcept nogil:
    cdef const unsigned char* end = data.at + item.size
    cdef Single short_form
    cdef Double form
    if item.kind == c's':
        end = <const unsigned char*>memchr(data.at, 0, data.end - data.at)
    if end is NULL:
        return False
    if item.kind in b"cs":
        lua.pushlstring(state, <const char*>data.at, end - data.at)
        data.at = end + (item.kind == c's')
        return True
    cdef uint64_t bits = take_unsigned(data, item.size, item.is_little_endian)
    cdef double number = bits
    short_form.bits = bits
    form.bits = bits
    if item.kind in b"fd":
        number = short_form.number if item.kind == c'f' else form.number
    elif item.kind in b"bhil":
        number = <int64_t>(bits << 64 - 8 * item.size) >> 64 - 8 * item.size
    lua.pushnumber(state, number)
    return not isnan(number)
