# Parses the common spellings of scores. `algorithms/numbers.py` handles the others.

from cpython.conversion cimport PyOS_string_to_double
from libc.math cimport INFINITY

from shoal.node.dataset.native.sorted_sets cimport ScoreBound
from shoal.node.resp.native.buffer cimport Slice, is_keyword

cdef enum:
    MAX_SCORE_BYTES = 40
    MAX_EXACT_DIGITS = 15


cdef inline bint parse_score(Slice text, double* score) except -1:
    """Read an optional sign, and then `inf` or a decimal number without an exponent."""
    cdef bint has_sign = text.size > 0 and text.data[0] in b"+-"
    cdef Slice magnitude = Slice(text.data + has_sign, text.size - has_sign)
    if is_keyword(magnitude, b"inf"):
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
    cdef double numerator = 0, denominator = 1
    cdef bint has_point = False
    cdef Py_ssize_t index
    if text.size >= MAX_SCORE_BYTES:
        return False
    for index in range(text.size):
        terminated[index] = text.data[index]
        if c'0' <= text.data[index] <= c'9':
            numerator = numerator * 10 + (text.data[index] - c'0')
            denominator *= 10 if has_point else 1
        elif text.data[index] == c'.' and not has_point:
            has_point = True
        else:
            return False
    if text.size - has_point <= MAX_EXACT_DIGITS:  # both are exact, so the quotient is rounded correctly
        number[0] = numerator / denominator
    else:
        terminated[text.size] = 0
        number[0] = PyOS_string_to_double(terminated, NULL, NULL)
    return text.size > has_point
