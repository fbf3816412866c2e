# The items of a B-tree (`btree.pyx`), and their packed form.
#
# A packed item is its key, its value and its text. Its size and its flags are stored separately, by its leaf.
# A key or value of 0 takes no space, and integers take only the bytes that they need, also in the text.

from cpython.object cimport PyObject
from libc.math cimport fabs, signbit
from libc.stdint cimport int8_t, int32_t, int64_t, uint8_t, uint32_t
from libc.string cimport memcpy

from shoal.node.resp.native.buffer cimport (
    MAX_INTEGER_BYTES, Slice, equals, format_integer, parse_integer, slice_of, to_bytes
)

cdef enum:
    # Flags
    HAS_KEY = 1
    HAS_VALUE = 2
    IS_INTEGER = 4
    IS_SHARED = 8  # the text is a pointer to a `bytes`
    FLAG_BITS = 4

    # The first byte of a key or value. A smaller byte is the number itself.
    INTEGER_MARK = 0xF0  # plus the number of bytes that follow
    DOUBLE_MARK = 0xF8

    MAX_INLINE_BYTES = 384
    MAX_PACKED_BYTES = 402  # with two doubles


cdef struct Item:
    double key
    double value
    Slice text
    PyObject* shared  # the borrowed `bytes` that holds the text, or NULL
    char[MAX_INTEGER_BYTES] digits  # `text` may point here, so pass items by pointer


cdef struct Packed:
    const uint8_t* data
    int size
    int flags


cdef inline bytes text_of(const Item* item):
    return to_bytes(item.text) if item.shared is NULL else <bytes>item.shared


cdef inline object set_text(Item* item, Slice text, bytes source, Py_ssize_t max_inline_bytes):
    """Give an item its text. `source` is the same text or None. Keep the result while the item is in use."""
    item.text = text
    item.shared = NULL
    if text.size <= max_inline_bytes:
        return None
    if source is None:
        source = to_bytes(text)
    item.shared = <PyObject*>source
    return source


cdef inline bytes as_bytes(text):
    """Check a text that comes from Python."""
    return <bytes>text if type(text) is bytes else bytes(memoryview(text))


cdef inline Packed pack(const Item* item, uint8_t* space) noexcept:
    """`space` has room for MAX_PACKED_BYTES. A text beyond MAX_INLINE_BYTES must be shared."""
    cdef int size = 0, flags = 0
    cdef int64_t number
    if item.key != 0 or signbit(item.key):
        flags |= HAS_KEY
        size += _pack_number(space, item.key)
    if item.value != 0 or signbit(item.value):
        flags |= HAS_VALUE
        size += _pack_number(space + size, item.value)
    if item.shared is not NULL:
        memcpy(space + size, &item.shared, sizeof(PyObject*))
        return Packed(space, size + sizeof(PyObject*), flags | IS_SHARED)
    if parse_integer(item.text, &number):
        return Packed(space, size + _pack_integer(space + size, number), flags | IS_INTEGER)
    memcpy(space + size, item.text.data, item.text.size)
    return Packed(space, size + item.text.size, flags)


cdef inline void unpack(Packed packed, Item* item) noexcept:
    item.key = key_in(packed)
    item.value = _unpack_number(_after_key(packed)) if packed.flags & HAS_VALUE else 0
    item.text = _rest(packed)
    item.shared = shared_in(packed)
    if item.shared is not NULL:
        item.text = slice_of(<bytes>item.shared)
    elif packed.flags & IS_INTEGER:
        item.text = format_integer(item.digits, _unpack_integer(<uint8_t*>item.text.data, item.text.size))


cdef inline double key_in(Packed packed) noexcept:
    return _unpack_number(packed.data) if packed.flags & HAS_KEY else 0


cdef inline PyObject* shared_in(Packed packed) noexcept:
    cdef PyObject* shared = NULL
    if packed.flags & IS_SHARED:
        memcpy(&shared, packed.data + packed.size - sizeof(PyObject*), sizeof(PyObject*))
    return shared


cdef inline bint has_text(Packed packed, Slice text, const int64_t* number) noexcept:
    """`number` is the integer that the text spells, or NULL."""
    if not packed.flags & (IS_INTEGER | IS_SHARED) and text.size:
        # Similar texts usually differ at the end, which can be read without skipping the numbers.
        if packed.size < text.size or packed.data[packed.size - 1] != <uint8_t>text.data[text.size - 1]:
            return False
    cdef Slice rest = _rest(packed)
    if packed.flags & IS_INTEGER:
        return number is not NULL and number[0] == _unpack_integer(<uint8_t*>rest.data, rest.size)
    if packed.flags & IS_SHARED:
        rest = slice_of(<bytes>shared_in(packed))
    return equals(rest, text)


cdef inline const uint8_t* _after_key(Packed packed) noexcept:
    return _after_number(packed.data) if packed.flags & HAS_KEY else packed.data


cdef inline Slice _rest(Packed packed) noexcept:
    """The bytes after the key and the value."""
    cdef const uint8_t* start = _after_key(packed)
    if packed.flags & HAS_VALUE:
        start = _after_number(start)
    return Slice(<const char*>start, packed.data + packed.size - start)


cdef inline int _pack_number(uint8_t* space, double number) noexcept:
    if not 0 < fabs(number) < 1e16 or number != <int64_t>number:
        space[0] = DOUBLE_MARK
        memcpy(space + 1, &number, sizeof(double))
    elif 0 < number < <int>INTEGER_MARK:
        space[0] = <uint8_t>number
    else:
        space[0] = INTEGER_MARK + _pack_integer(space + 1, <int64_t>number)
    return _after_number(space) - space


cdef inline double _unpack_number(const uint8_t* data) noexcept:
    cdef double number
    if data[0] < INTEGER_MARK:
        return data[0]
    if data[0] < DOUBLE_MARK:
        return _unpack_integer(data + 1, data[0] - INTEGER_MARK)
    memcpy(&number, data + 1, sizeof(double))
    return number


cdef inline const uint8_t* _after_number(const uint8_t* data) noexcept:
    return data + 1 + (0 if data[0] < INTEGER_MARK else data[0] - INTEGER_MARK)


cdef inline int _pack_integer(uint8_t* space, int64_t number) noexcept:
    """Write the shortest two's complement, low byte first, and return its size."""
    cdef int size = 0
    while not -128 <= number < 128:
        space[size] = <uint8_t>number
        number >>= 8
        size += 1
    space[size] = <uint8_t>number
    return size + 1


cdef inline int64_t _unpack_integer(const uint8_t* data, int size) noexcept:
    if size >= 4:  # hashes, times and geohashes; the two words may overlap
        return <int32_t>_word_at(data + size - 4) * (1LL << 8 * (size - 4)) | <int64_t>_word_at(data)
    cdef int64_t number = <int8_t>data[size - 1]
    cdef int index
    for index in range(size - 2, -1, -1):
        number = number * 256 + data[index]
    return number


cdef inline uint32_t _word_at(const uint8_t* data) noexcept:
    return data[0] | <uint32_t>data[1] << 8 | <uint32_t>data[2] << 16 | <uint32_t>data[3] << 24
