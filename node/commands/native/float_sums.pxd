# The sum of INCRBYFLOAT and HINCRBYFLOAT, for the common spellings. `algorithms/numbers.py` has the others.

from libc.float cimport LDBL_MANT_DIG
from libc.stdio cimport snprintf
from libc.stdlib cimport strtold

from shoal.node.resp.native.buffer cimport Slice

cdef enum:
    MAX_OPERAND_BYTES = 48
    MAX_SUM_BYTES = MAX_OPERAND_BYTES + 24  # also a carry, a sign, the point and the decimals
    DECIMALS = 17


cdef inline bint add_floats(Slice value, Slice increment, char* space, Slice* total) noexcept:
    """Format the sum in `space`, which has MAX_SUM_BYTES. If the result is False, decline."""
    cdef long double first = 0, second = 0
    if LDBL_MANT_DIG != 64:  # results are those of the x87 on every platform
        return False
    if not (_parse_long_double(value, &first) and _parse_long_double(increment, &second)):
        return False
    cdef int size = snprintf(space, MAX_SUM_BYTES, "%.*Lf", <int>DECIMALS, first + second)
    if not DECIMALS < size < MAX_SUM_BYTES or space[size - DECIMALS - 1] != c'.':  # another locale
        return False
    while space[size - 1] == c'0':
        size -= 1
    size -= space[size - 1] == c'.'
    cdef bint is_negative_zero = size == 2 and space[0] == c'-' and space[1] == c'0'
    total[0] = Slice(space + is_negative_zero, size - is_negative_zero)
    return True


cdef inline bint _parse_long_double(Slice text, long double* number) noexcept:
    """Read a decimal number. Its exponent has at most three characters, so it is far from the limits."""
    cdef char[MAX_OPERAND_BYTES] terminated
    cdef char* end
    cdef Py_ssize_t index
    cdef bint starts_exponent
    if not 0 < text.size < MAX_OPERAND_BYTES:
        return False
    for index in range(text.size):
        starts_exponent = text.data[index] in b"eE" and index + 4 >= text.size
        if text.data[index] not in b"0123456789.+-" and not starts_exponent:
            return False
        terminated[index] = text.data[index]
    terminated[text.size] = 0
    number[0] = strtold(terminated, &end)
    return end == &terminated[text.size]
