# What CPython's allocator takes for an allocation. See `structures/allocation.py`.

from cpython.ref cimport PyObject

cdef enum:
    # A cell of a hash index has 8 bytes, and two thirds of the cells are in use on average.
    INDEX_BYTES_PER_ENTRY = 12


cdef inline Py_ssize_t allocated(Py_ssize_t size) noexcept:
    return (size + (8 if size > 512 else 0) + 15) & ~15


cdef inline Py_ssize_t string_bytes(PyObject* string) noexcept:
    """The memory of a `bytes` object, or 0 for NULL."""
    return 0 if string is NULL else allocated(string.ob_type.tp_basicsize + len(<bytes>string))
