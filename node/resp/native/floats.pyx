"""Doubles as Redis prints them. `resp/floats.py` is the reference.

Python finds the shortest digits with big integers, which takes ten times as long as the rest of a member's
reply. This finds the same digits with three multiplications.

Source: Raffaello Giulietti, "The Schubfach way to render doubles", 2020.
"""

from libc.math cimport fabs, isinf, isnan, signbit
from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcpy, memmove, memset

from shoal.node.resp.native.buffer cimport format_integer, literal, to_bytes

cdef enum:
    FRACTION_BITS = 52
    EXPONENT_BIAS = 1075  # if the significand is read as an integer
    MAX_POWER = 324

cdef double MAX_PLAIN = 2.0**62


cdef struct Decimal:
    uint64_t digits
    int power  # of ten


cdef struct Wide:
    uint64_t high, low


cdef Wide[2 * MAX_POWER + 1] POWERS  # each is computed on first use


def format_float(double number):
    cdef char[MAX_FLOAT_BYTES] space
    return to_bytes(float_text(space, number))


cdef Slice float_text(char* space, double number) except *:
    """The result may be in `space`, which has room for MAX_FLOAT_BYTES."""
    if fabs(number) <= MAX_PLAIN and number == <int64_t>number:
        return literal(b"-0") if number == 0 and signbit(number) else format_integer(space, <int64_t>number)
    if isnan(number):
        return literal(b"nan")
    if isinf(number):
        return literal(b"inf") if number > 0 else literal(b"-inf")
    cdef bint is_negative = number < 0
    space[0] = c'-'
    return Slice(space, is_negative + _lay_out(space + is_negative, _without_zeros(_shortest(fabs(number)))))


cdef int _lay_out(char* text, Decimal decimal) noexcept:
    """Returns the size of the text."""
    cdef int size = format_integer(text, decimal.digits).size
    cdef int whole = size + decimal.power, exponent = whole - 1
    if 0 <= decimal.power <= 7:
        memset(text + size, c'0', decimal.power)
        return whole
    if decimal.power < 0 and (decimal.power >= -6 or -3 <= exponent <= 3):
        if whole <= 0:
            memmove(text + 1 - whole, text, size)
            memset(text, c'0', 1 - whole)
            size += 1 - whole
            whole = 1
        return _insert_point(text, size, whole)
    size = _insert_point(text, size, 1) if size > 1 else 1
    text[size] = c'e'
    text[size + 1] = c'+'
    size += 1 + (exponent >= 0)
    return size + format_integer(text + size, exponent).size


cdef inline int _insert_point(char* text, int size, int position) noexcept:
    memmove(text + position + 1, text + position, size - position)
    text[position] = c'.'
    return size + 1


cdef inline Decimal _without_zeros(Decimal decimal) noexcept:
    while decimal.digits % 10_000 == 0:
        decimal = Decimal(decimal.digits // 10_000, decimal.power + 4)
    while decimal.digits % 10 == 0:
        decimal = Decimal(decimal.digits // 10, decimal.power + 1)
    return decimal


cdef Decimal _shortest(double number) except *:
    """The shortest decimal that reads back as a positive number, and of those the nearest.

    The decimals that read back form an interval. It is scaled by a power of ten so that it holds at least one
    integer, and at most one multiple of ten. All scaled numbers count quarters.
    """
    cdef uint64_t bits
    memcpy(&bits, &number, sizeof(bits))
    cdef int biased = bits >> FRACTION_BITS, exponent = max(biased, 1) - EXPONENT_BIAS
    cdef uint64_t fraction = bits & ((1ULL << FRACTION_BITS) - 1)
    cdef uint64_t quarters = 4 * (fraction | <uint64_t>(biased > 0) << FRACTION_BITS)
    cdef bint is_denser_below = fraction == 0 and biased > 1
    cdef int power = (exponent * 1262611 - is_denser_below * 524031) >> 22  # log10(2) and log10(4/3)
    cdef int shift = exponent + (-power * 1741647 >> 19) + 1  # log2(10)
    cdef Wide factor = _power_of_ten(-power)
    # The ends of the interval are ties, which read back as the even neighbor.
    cdef uint64_t low = _scaled(factor, (quarters - 2 + is_denser_below) << shift) + (fraction & 1)
    cdef uint64_t high = _scaled(factor, (quarters + 2) << shift) - (fraction & 1)
    cdef uint64_t middle = _scaled(factor, quarters << shift), below = middle // 4, tens = below // 10
    if tens and (low <= 40 * tens) != (40 * tens + 40 <= high):
        return Decimal(tens + (low > 40 * tens), power + 1)
    if (low <= 4 * below) != (4 * below + 4 <= high):
        return Decimal(below + (low > 4 * below), power)
    return Decimal(below + (middle + (below & 1) > 4 * below + 2), power)


cdef Wide _power_of_ten(int power) except *:
    """Its first 128 bits, rounded up."""
    cdef Wide* known = &POWERS[MAX_POWER + power]
    if not known.high:
        one = <object>1
        exact = int("1" + "0" * abs(power))
        size = exact.bit_length()
        if power >= 0:
            dividend = exact << 128
            divisor = one << size
        else:
            dividend = one << 127 + size
            divisor = exact
        known.high, known.low = divmod(-(-dividend // divisor), one << 64)
    return known[0]


cdef inline uint64_t _scaled(Wide factor, uint64_t number) noexcept:
    """The first 64 bits of the product. The result is odd if it is not exact, so that it compares rightly."""
    cdef Wide product = _product(factor.high, number)
    cdef uint64_t rest = product.low + _product(factor.low, number).high
    return (product.high + (rest < product.low)) | (rest > 1)


cdef inline Wide _product(uint64_t one, uint64_t other) noexcept:
    cdef uint64_t low = <uint32_t>one, high = one >> 32
    cdef uint64_t first = high * <uint32_t>other + (low * <uint32_t>other >> 32)
    cdef uint64_t second = low * (other >> 32) + <uint32_t>first
    return Wide(high * (other >> 32) + (first >> 32) + (second >> 32), one * other)
