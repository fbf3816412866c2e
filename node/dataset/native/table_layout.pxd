# The types that all forms of a table use, and the encoding of their strings.
#
# A stored string is a header byte and a payload. The low seven bits of the header are the payload's size.
#
#   0 to 127          the string itself
#   NUMBER + 0 to 7   a decimal number without a sign, in little-endian binary
#   REFERENCE         the address of a `bytes` object, so that long strings are never moved or copied

from cpython.ref cimport Py_XDECREF, Py_XINCREF, PyObject
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t, uintptr_t
from libc.string cimport memcpy

from shoal.node.dataset.native.allocation cimport string_bytes
from shoal.node.dataset.native.hash_index cimport HashIndex
from shoal.node.resp.native.buffer cimport MAX_INTEGER_BYTES, Slice, format_integer, parse_integer, slice_of

cdef enum:
    MAX_INLINE_BYTES = 0x7F
    NUMBER = 0x80
    REFERENCE = 0x88


cdef enum Form:
    PACKED
    INTEGERS
    INDEXED


cdef struct IndexedTable:
    HashIndex index
    Py_ssize_t entry_bytes


cdef union Storage:
    char* block
    IndexedTable* indexed


cdef struct TableData:
    # 16 bytes, which keeps a set's Python object at 32. All zeros is an empty set.
    Storage storage
    uint32_t payload_bytes  # this and the size are 0 while indexed
    uint16_t packed_size
    uint8_t has_values
    uint8_t form


cdef struct Text:
    # A borrowed string. If it comes from a table, it is valid until the table changes.
    Slice slice
    PyObject* owner  # a `bytes` object with the same contents, or NULL


cdef struct Digits:
    # Where a stored number is decoded to. It must outlive the Text.
    char[MAX_INTEGER_BYTES] space


cdef struct Encoded:
    uint8_t header
    const char* inline_text
    uint64_t number  # or the address


# It must neither change the table nor run Python code. The values of a set are empty.
ctypedef int (*PairVisitor)(Text key, Text value, void* context) except -1


cdef inline Text borrow(Slice text) noexcept:
    return Text(text, NULL)


cdef inline Text text_of(bytes text) noexcept:
    return Text(slice_of(text), <PyObject*>text)


cdef inline Text no_text() noexcept:
    return borrow(Slice(b"", 0))


cdef inline Py_ssize_t payload_size(uint8_t header) noexcept:
    return header & MAX_INLINE_BYTES


cdef inline bint is_number(uint8_t header) noexcept:
    return NUMBER <= header < REFERENCE


cdef inline Encoded encode(Text text) noexcept:
    cdef int64_t number = 0
    if parse_integer(text.slice, &number) and not <uint64_t>number >> 56:
        return encode_number(number)
    return encode_text(text)


cdef inline Encoded encode_text(Text text) noexcept:
    """A long text needs an owner if the result is to be stored."""
    if text.slice.size > MAX_INLINE_BYTES:
        return Encoded(REFERENCE, NULL, <uintptr_t>text.owner)
    return Encoded(text.slice.size, text.slice.data, 0)


cdef inline Encoded encode_number(uint64_t number) noexcept:
    """The number must fit in seven bytes."""
    cdef int size = 0
    while number >> (8 * size):
        size += 1
    return Encoded(NUMBER + size, NULL, number)


cdef inline void store(char* payload, Encoded string) noexcept:
    cdef Py_ssize_t index
    if string.header < NUMBER:
        memcpy(payload, string.inline_text, string.header)
        return
    for index in range(payload_size(string.header)):
        payload[index] = <char>(string.number >> (8 * index))
    retain(string.header, payload)


cdef inline Text decode(uint8_t header, const char* payload, Digits* digits) noexcept:
    if is_number(header):
        return borrow(format_integer(digits.space, decode_number(header, payload)))
    return decode_text(header, payload)


cdef inline Text decode_text(uint8_t header, const char* payload) noexcept:
    if header == REFERENCE:
        return text_of(<bytes>_owner(header, payload))
    return borrow(Slice(payload, header))


cdef inline uint64_t decode_number(uint8_t header, const char* payload) noexcept:
    cdef uint64_t number = 0
    cdef Py_ssize_t index
    for index in range(payload_size(header)):
        number |= <uint64_t><uint8_t>payload[index] << (8 * index)
    return number


cdef inline void retain(uint8_t header, const char* payload) noexcept:
    """Call after copying a payload."""
    Py_XINCREF(_owner(header, payload))


cdef inline void forget(uint8_t header, const char* payload) noexcept:
    """Call before overwriting or freeing a payload."""
    Py_XDECREF(_owner(header, payload))


cdef inline Py_ssize_t referred_bytes(uint8_t header, const char* payload) noexcept:
    """The memory of the object that a payload refers to, or 0."""
    return string_bytes(_owner(header, payload))


cdef inline PyObject* _owner(uint8_t header, const char* payload) noexcept:
    return <PyObject*><uintptr_t>decode_number(header, payload) if header == REFERENCE else NULL
