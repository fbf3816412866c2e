# Parses the common spellings of scores. `algorithms/numbers.py` handles the others.

from cpython.conversion cimport PyOS_string_to_double
from libc.float cimport LDBL_MANT_DIG
from libc.math cimport INFINITY
from libc.stdint cimport uint64_t
from libc.string cimport memcpy

from shoal.node.dataset.native.sorted_sets cimport ScoreBound
from shoal.node.resp.native.buffer cimport Slice, is_keyword

cdef enum:
    MAX_SCORE_BYTES = 40
    MAX_EXACT_POWER = 22  # of ten
    MAX_DIGITS = 19  # that always fit in 64 bits


cdef inline bint parse_score(Slice text, double* score) except -1:
    """Read an optional sign, and then infinity or a decimal number."""
    cdef bint has_sign = text.size > 0 and text.data[0] in b"+-"
    cdef Slice magnitude = Slice(text.data + has_sign, text.size - has_sign)
    if is_keyword(magnitude, b"inf") or is_keyword(magnitude, b"infinity"):
        score[0] = INFINITY
    elif not _parse_decimal(magnitude, score):
        return False
    if text.data[0] == c'-':
        score[0] = -score[0]
    return True


cdef inline bint parse_bound(Slice text, ScoreBound* bound) except -1:
    bound.is_open = text.size > 0 and text.data[0] == c'('
    return parse_score(Slice(text.data + bound.is_open, text.size - bound.is_open), &bound.score)


cdef inline bint _parse_decimal(Slice text, double* number) except -1:
    cdef char[MAX_SCORE_BYTES] terminated
    cdef uint64_t digits = 0
    cdef bint has_point = False
    cdef int index = 0, power = 0, exponent = 0
    if text.size >= MAX_SCORE_BYTES:
        return False
    while index < text.size and text.data[index] not in b"eE":
        if c'0' <= text.data[index] <= c'9':
            digits = digits * 10 + (text.data[index] - c'0')
            power -= has_point
        elif text.data[index] == c'.' and not has_point:
            has_point = True
        else:
            return False
        index += 1
    cdef Slice rest = Slice(text.data + index, text.size - index)
    if index == has_point or (rest.size and not _parse_exponent(rest, &exponent)):
        return False
    if index - has_point > MAX_DIGITS or not _scale(digits, power + exponent, number):
        memcpy(terminated, text.data, text.size)
        terminated[text.size] = 0
        number[0] = PyOS_string_to_double(terminated, NULL, NULL)
    return True


cdef inline bint _scale(uint64_t digits, int power, double* number) noexcept:
    """Multiply by a power of ten. Returns False unless the result is the nearest double.

    Both factors are exact, so only the result is rounded. A printed double often has 17 digits, which need
    the x87's long double. Rounding that again is wrong only if it lies halfway between two doubles.
    """
    cdef double scale = 1
    cdef int _
    if abs(power) > MAX_EXACT_POWER:
        return False
    for _ in range(abs(power)):
        scale *= 10
    if not digits >> 53:
        number[0] = <double>digits / scale if power < 0 else <double>digits * scale
        return True
    if LDBL_MANT_DIG != 64:
        return False
    cdef long double wide = <long double>digits / scale if power < 0 else <long double>digits * scale
    number[0] = <double>wide
    cdef long double opposite = wide + (wide - number[0])
    return wide == number[0] or <double>opposite != opposite


cdef inline bint _parse_exponent(Slice text, int* exponent) noexcept:
    """Read `e`, a sign and up to two digits. So the number can neither overflow nor underflow."""
    cdef int index, first = 1 + (text.size > 1 and text.data[1] in b"+-")
    if not first < text.size <= first + 2:
        return False
    for index in range(first, text.size):
        if not c'0' <= text.data[index] <= c'9':
            return False
        exponent[0] = exponent[0] * 10 + (text.data[index] - c'0')
    exponent[0] *= -1 if text.data[1] == c'-' else 1
    return True
