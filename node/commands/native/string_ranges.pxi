"""GETRANGE, APPEND, SETRANGE, and LCS of short strings."""

from cpython.bytearray cimport PyByteArray_AS_STRING, PyByteArray_FromStringAndSize
from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.string cimport memcpy, memset

from shoal.node.commands.native.call cimport (
    DECLINED, DONE, FAILED, MAX_REPLY_BYTES, NativeCall, Outcome, handler
)
from shoal.node.commands.native.string_views cimport is_valid_bit, recount_string, view_string
from shoal.node.dataset.native.key_entry cimport NO_EXPIRY, Entry, expiry_of, is_due, object_of
from shoal.node.resp.native.buffer cimport Slice, is_keyword, parse_integer
from shoal.node.resp.native.writer cimport write_bulk, write_integer

cdef extern from "Python.h":
    int PyByteArray_Resize(object value, Py_ssize_t size) except -1

cdef enum:
    MAX_NEW_BYTES = MAX_REPLY_BYTES  # Python knows what to do if the system lacks the memory for more
    MAX_COMPARED_BYTES = 511  # every `proto-max-bulk-len` allows the table of two such strings
    MAX_ROW_WORDS = 8  # a bit for each byte


cdef Outcome getrange(NativeCall call) except FAILED:
    cdef int64_t first = 0, last = 0
    cdef Slice text
    if not (parse_integer(call.argv[2], &first) and parse_integer(call.argv[3], &last)):
        return DECLINED
    if not call.look_up(1) or not view_string(call.place.entry, &text):
        return DECLINED
    cdef bint is_reversed = last < first < 0
    first = max(first + text.size, 0) if first < 0 else first
    last = min(max(last + text.size, 0) if last < 0 else last, text.size - 1)
    text = Slice(text.data, 0) if is_reversed or first > last else Slice(text.data + first, last + 1 - first)
    if text.size > MAX_REPLY_BYTES:
        return DECLINED
    write_bulk(&call.reply, text)
    call.count_read()
    return DONE


cdef Outcome append_(NativeCall call) except FAILED:
    cdef Slice text
    if not call.look_up_for_change(1) or not view_string(call.place.entry, &text):
        return DECLINED
    if call.place.entry is not NULL:
        return _write_at(call, text, text.size, call.argv[2], "append")
    write_integer(&call.reply, call.argv[2].size)
    call.store_string(call.argv[2], NO_EXPIRY)
    call.changed("append", 1)
    return DONE


cdef Outcome setrange(NativeCall call) except FAILED:
    cdef int64_t start = 0
    cdef Slice text
    if not parse_integer(call.argv[2], &start) or start < 0 or not call.argv[3].size:
        return DECLINED
    if not call.look_up_for_change(1) or not view_string(call.place.entry, &text):
        return DECLINED
    return _write_at(call, text, start, call.argv[3], "setrange")


cdef Outcome _write_at(NativeCall call, Slice text, int64_t start, Slice patch, str event) except FAILED:
    """Change the string at `place`, which is `text`. It becomes a `bytearray`."""
    cdef Entry* old = call.place.entry
    cdef bint is_mutable = old is not NULL and old.has_object and type(<object>object_of(old)) is bytearray
    if start - text.size > MAX_NEW_BYTES or (text.size > MAX_NEW_BYTES and not is_mutable):
        return DECLINED
    if (old is not NULL and is_due(old, call.now_ms)) or not is_valid_bit(call, 8 * (start + patch.size) - 1):
        return DECLINED
    cdef Py_ssize_t size = max(text.size, start + patch.size)
    value = call.find_for_change() if is_mutable else PyByteArray_FromStringAndSize(NULL, size)
    if type(value) is not bytearray:
        return DECLINED
    write_integer(&call.reply, size)
    if is_mutable:
        PyByteArray_Resize(value, size)
    else:
        memcpy(PyByteArray_AS_STRING(value), text.data, text.size)
    memset(PyByteArray_AS_STRING(value) + text.size, 0, size - text.size)
    memcpy(PyByteArray_AS_STRING(value) + start, patch.data, patch.size)
    if is_mutable:
        recount_string(call, <bytearray>value, size > text.size)
        call.touch()
    else:
        call.store_value(value, NO_EXPIRY if old is NULL else expiry_of(old))
    call.changed(event, 1)
    return DONE


cdef Outcome lcs(NativeCall call) except FAILED:
    """See `algorithms/common_subsequence.py`."""
    cdef Slice first, second
    cdef int position
    if call.argc > 4 or (call.argc == 4 and not is_keyword(call.argv[3], b"len")):
        return DECLINED
    if not (call.look_up(1) and view_string(call.place.entry, &first)):
        return DECLINED
    if not (call.look_up(2) and view_string(call.place.entry, &second)):
        return DECLINED
    if max(first.size, second.size) > MAX_COMPARED_BYTES:
        return DECLINED
    cdef char[MAX_COMPARED_BYTES] space
    cdef Slice common = _common_subsequence(first, second, &space[0] + <int>MAX_COMPARED_BYTES)
    if call.argc == 4:
        write_integer(&call.reply, common.size)
    else:
        write_bulk(&call.reply, common)
    for position in range(1, 3):
        call.look_up(position)
        call.count_read()
    return DONE


cdef Slice _common_subsequence(Slice first, Slice second, char* end) noexcept:
    """The result is written backward from `end`. A row is a number of several words, the lowest first."""
    cdef uint64_t[256 * MAX_ROW_WORDS] columns_of
    cdef uint64_t[(MAX_COMPARED_BYTES + 1) * MAX_ROW_WORDS] rows  # the first precedes all bytes
    cdef uint64_t flat, matching, total, carry
    cdef Py_ssize_t i, j, size = 0, words = (second.size + 63) // 64
    memset(columns_of, 0, 256 * words * sizeof(uint64_t))
    memset(rows, 0xFF, words * sizeof(uint64_t))
    for j in range(second.size):
        columns_of[<uint8_t>second.data[j] * words + j // 64] |= 1ULL << j % 64
    for i in range(first.size):
        carry = 0
        for j in range(words):
            flat = rows[i * words + j]
            matching = flat & columns_of[<uint8_t>first.data[i] * words + j]
            total = flat + matching + carry
            carry = total < flat or (carry and total == flat)
            rows[(i + 1) * words + j] = total | (flat ^ matching)
    i = first.size
    j = second.size
    while i and j:
        if first.data[i - 1] == second.data[j - 1]:
            i -= 1
            j -= 1
            size += 1
            end[-size] = first.data[i]
        elif rows[i * words + (j - 1) // 64] >> (j - 1) % 64 & 1:
            j -= 1
        else:
            i -= 1
    return Slice(end - size, size)


HANDLERS |= {
    "GETRANGE": handler(getrange),
    "SUBSTR": handler(getrange),
    "APPEND": handler(append_),
    "SETRANGE": handler(setrange),
    "LCS": handler(lcs),
}
