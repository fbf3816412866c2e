# The options of ZADD and GEOADD.

from shoal.node.commands.native.call cimport NativeCall
from shoal.node.dataset.native.sorted_sets cimport Lookup
from shoal.node.resp.native.buffer cimport Slice, is_keyword

cdef enum:
    NX = 1
    XX = 2
    CH = 4
    GT = 8
    LT = 16
    INCR = 32


cdef inline int parse_add_options(NativeCall call, int* options) noexcept:
    """Add the options after the key. Returns the next position, or `argc` if they contradict each other."""
    cdef int option, position = 2
    while position < call.argc and (option := _option(call.argv[position])):
        options[0] |= option
        position += 1
    if (options[0] & NX and options[0] & (XX | GT | LT)) or (options[0] & GT and options[0] & LT):
        return call.argc
    return position


cdef inline int _option(Slice word) noexcept:
    if is_keyword(word, b"nx") or is_keyword(word, b"xx"):
        return NX if is_keyword(word, b"nx") else XX
    if is_keyword(word, b"gt") or is_keyword(word, b"lt"):
        return GT if is_keyword(word, b"gt") else LT
    return CH if is_keyword(word, b"ch") else INCR if is_keyword(word, b"incr") else 0


cdef inline bint is_allowed(int options, const Lookup* member, double score) noexcept:
    if not member.exists:
        return not options & XX
    if options & (GT | LT):
        return score > member.score if options & GT else score < member.score
    return not options & NX


cdef inline bint is_change(const Lookup* member, double score) noexcept:
    return not member.exists or score != member.score
