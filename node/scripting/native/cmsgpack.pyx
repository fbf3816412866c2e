"""The fast path of `lua/cmsgpack.lua`. It unpacks only input that is exactly one value."""

from libc.math cimport isnan
from libc.stdint cimport int8_t, int64_t, uint64_t

from shoal.node.scripting.native.lua cimport (
    BOOLEAN, DECLINED, IS_MAP, MAX_DEPTH, MAX_TEXT_BYTES, NIL, NUMBER, STRING, TABLE, Double, Input, Single,
    Text, add_byte, add_bytes, add_unsigned, array_length, begin_text, lua, open_input, pop, push_text,
    take_unsigned,
)

cdef enum:
    # First bytes. Those for wider numbers and sizes follow the one that is named.
    SHORT_MAP = 0x80
    SHORT_ARRAY = 0x90
    SHORT_STRING = 0xA0
    NOTHING = 0xC0
    FALSE = 0xC2
    TRUE = 0xC3
    FLOAT_32 = 0xCA
    FLOAT_64 = 0xCB
    UNSIGNED_8 = 0xCC
    SIGNED_8 = 0xD0
    STRING_8 = 0xD9
    ARRAY_16 = 0xDC
    MAP_16 = 0xDE
    SHORT_NEGATIVE = 0xE0

cdef enum:
    MAX_PACKED_DEPTH = 16
    STACK_PER_LEVEL = 4

cdef double MAX_EXACT = 2.0**53


# --- packing ---------------------------------------------------------------------------------------------


cdef int pack(State* state) noexcept nogil:
    cdef int index, count = lua.gettop(state)
    cdef Text out
    begin_text(state, &out)
    for index in range(1, count + 1):
        if not _pack(&out, index, MAX_PACKED_DEPTH):
            return DECLINED
    return push_text(&out) if count else DECLINED


cdef bint _pack(Text* out, int index, int depth_left) noexcept nogil:
    cdef int kind = lua.type(out.state, index)
    cdef Input text
    if out.size > MAX_TEXT_BYTES:
        return False
    if kind == NUMBER:
        return _pack_number(out, lua.tonumber(out.state, index))
    if kind == TABLE:
        return depth_left and _pack_table(out, index, depth_left - 1)
    if kind == BOOLEAN or kind == NIL:
        add_byte(out, NOTHING if kind == NIL else FALSE + lua.toboolean(out.state, index))
        return True
    if kind != STRING or not open_input(out.state, index, &text):
        return False
    if text.end - text.at < 32:
        add_byte(out, SHORT_STRING + (text.end - text.at))
    else:
        _add_sized(out, STRING_8, 0, text.end - text.at, text.end - text.at)
    add_bytes(out, text.at, text.end - text.at)
    return True


cdef void _add_sized(Text* out, int mark, int power, uint64_t number, uint64_t greatest) noexcept nogil:
    """Add a mark and a number. `mark` stands for 2**power bytes, which grow until `greatest` would fit."""
    while power < 3 and greatest >> (8 << power):
        mark += 1
        power += 1
    add_byte(out, mark)
    add_unsigned(out, number, 1 << power, False)


cdef bint _pack_number(Text* out, double number) noexcept nogil:
    cdef int64_t whole = <int64_t>number if -MAX_EXACT < number < MAX_EXACT else 0
    cdef Single short_form
    cdef Double long_form
    if whole != number:
        short_form.number = <float>number
        long_form.number = number
        if short_form.number == number:
            _add_sized(out, FLOAT_32, 2, short_form.bits, 0)
        else:
            _add_sized(out, FLOAT_64, 3, long_form.bits, 0)
    elif -32 <= whole < 128:
        add_byte(out, whole)
    elif whole > 0:
        _add_sized(out, UNSIGNED_8, 0, whole, whole)
    else:
        _add_sized(out, SIGNED_8, 0, whole, ~whole << 1)
    return -MAX_EXACT < number < MAX_EXACT


cdef bint _pack_table(Text* out, int table, int depth_left) noexcept nogil:
    cdef State* state = out.state
    cdef int first = lua.gettop(state) + 1
    if not lua.checkstack(state, STACK_PER_LEVEL):
        return False
    cdef Py_ssize_t position, length = array_length(state, table)
    if length == IS_MAP:
        return _pack_map(out, table, depth_left)
    if length < 0:
        return False
    _add_count(out, SHORT_ARRAY, ARRAY_16, length)
    for position in range(length):
        lua.rawgeti(state, table, position + 1)
        if not _pack(out, first, depth_left):
            return False
        pop(state, 1)
    return True


cdef bint _pack_map(Text* out, int table, int depth_left) noexcept nogil:
    cdef State* state = out.state
    cdef int key = lua.gettop(state) + 1
    cdef Py_ssize_t count = 0
    lua.pushnil(state)
    while lua.next(state, table):
        count += 1
        pop(state, 1)
    _add_count(out, SHORT_MAP, MAP_16, count)
    lua.pushnil(state)
    while lua.next(state, table):
        if not _pack(out, key, depth_left) or not _pack(out, key + 1, depth_left):
            return False
        pop(state, 1)
    return True


cdef inline void _add_count(Text* out, int short_mark, int mark, Py_ssize_t count) noexcept nogil:
    if count < 16:
        add_byte(out, short_mark + count)
    else:
        _add_sized(out, mark, 1, count, count)


# --- unpacking -------------------------------------------------------------------------------------------


cdef int unpack(State* state) noexcept nogil:
    cdef Input source
    if open_input(state, 1, &source) and _unpack(state, &source, MAX_DEPTH) and source.at == source.end:
        return 1
    return DECLINED


cdef bint _unpack(State* state, Input* source, int depth_left) noexcept nogil:
    """Push one value."""
    if source.at == source.end:
        return False
    cdef int mark = take_unsigned(source, 1, False), width = _width(mark)
    if width > source.end - source.at:
        return False
    cdef uint64_t number = take_unsigned(source, width, False)
    if SHORT_MAP <= mark < SHORT_ARRAY or MAP_16 <= mark < SHORT_NEGATIVE:
        return _unpack_table(state, source, number if width else mark - SHORT_MAP, True, depth_left)
    if SHORT_ARRAY <= mark < SHORT_STRING or ARRAY_16 <= mark < MAP_16:
        return _unpack_table(state, source, number if width else mark - SHORT_ARRAY, False, depth_left)
    if SHORT_STRING <= mark < NOTHING or STRING_8 <= mark < ARRAY_16:
        number = number if width else mark - SHORT_STRING
        if number > <uint64_t>(source.end - source.at):
            return False
        lua.pushlstring(state, <const char*>source.at, number)
        source.at += number
    elif mark == NOTHING:
        lua.pushnil(state)
    elif mark == FALSE or mark == TRUE:
        lua.pushboolean(state, mark == TRUE)
    elif width:
        return _push_number(state, mark, number, width)
    else:
        lua.pushnumber(state, <int8_t>mark)
        return mark < SHORT_MAP or mark >= SHORT_NEGATIVE
    return True


cdef inline int _width(int mark) noexcept nogil:
    """The size of the number that follows a mark."""
    if FLOAT_32 <= mark < SIGNED_8 + 4:
        return 1 << (mark & 3)
    if STRING_8 <= mark < ARRAY_16:
        return 1 << mark - STRING_8
    return 2 << (mark & 1) if ARRAY_16 <= mark < SHORT_NEGATIVE else 0


cdef bint _push_number(State* state, int mark, uint64_t bits, int width) noexcept nogil:
    cdef Single short_form
    cdef Double long_form
    cdef double number = bits
    short_form.bits = bits
    long_form.bits = bits
    if mark < UNSIGNED_8:
        number = short_form.number if mark == FLOAT_32 else long_form.number
    elif mark >= SIGNED_8:
        number = <int64_t>(bits << 64 - 8 * width) >> 64 - 8 * width
    lua.pushnumber(state, number)
    return not isnan(number) if mark < UNSIGNED_8 else -MAX_EXACT < number < MAX_EXACT


cdef bint _unpack_table(
    State* state, Input* source, uint64_t count, bint is_map, int depth_left
) noexcept nogil:
    cdef uint64_t position
    if not depth_left or not lua.checkstack(state, STACK_PER_LEVEL):
        return False
    lua.createtable(state, 0, 0)
    for position in range(count):
        if not _unpack(state, source, depth_left - 1):
            return False
        if not is_map:
            lua.rawseti(state, -2, position + 1)
        elif lua.type(state, -1) != NIL and _unpack(state, source, depth_left - 1):
            lua.rawset(state, -3)
        else:
            return False
    return True
