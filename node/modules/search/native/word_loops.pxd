# The C types of `word_loops.py`.

cimport cython
from libc.stdint cimport int64_t

cpdef lowered(text)
cpdef list split_words(text)
cpdef bytes joined(words)


@cython.locals(words=list)
cpdef bytes joined_words(texts, frozenset stop_words, bint keeps_empty)

cpdef list words_of(bytes text)


@cython.locals(text=bytes)
cpdef list have_phrase(texts, list ids, bytes phrase)


@cython.locals(found=bytearray, number=Py_ssize_t, start=Py_ssize_t, end=Py_ssize_t)
cpdef bytearray are_among(bytes text, list starts, list ends, set words)


@cython.locals(tags=dict, found=tuple)
cpdef distinct_tags(texts, separator, bint keeps_case, bint keeps_empty)

cpdef list stem_terms(list words, stems)


@cython.locals(first=object, entry=int64_t)
cpdef int64_t count_terms(dict entries, list terms, int64_t bits, int64_t weight, int64_t top) except -1


@cython.locals(at=Py_ssize_t, count=Py_ssize_t, end=Py_ssize_t, place=Py_ssize_t, parameters=dict)
cpdef tuple split_parameters(tuple words)

cpdef tuple short_pairs(parameters, Py_ssize_t most)
