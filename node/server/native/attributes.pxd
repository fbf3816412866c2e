# Reads and writes attributes that a class lists in `__slots__`, without looking up their names.
#
# A request uses twenty attributes of its session and connection. The lookups would cost more than a GET.

from cpython.object cimport Py_TYPE, PyObject, PyObject_TypeCheck, PyTypeObject
from cpython.ref cimport Py_INCREF, Py_XDECREF

from shoal.node.dataset.native.hash_index cimport prefetch_memory

cdef enum:
    CACHE_LINE_BYTES = 64
    HEAD_BYTES = 32  # of a container, with its length

cdef extern from "structmember.h":
    ctypedef struct PyMemberDef:
        Py_ssize_t offset

    ctypedef struct PyMemberDescrObject:
        PyMemberDef* d_member

    PyTypeObject PyMemberDescr_Type


cdef struct Attribute:
    PyTypeObject* owner
    Py_ssize_t offset


cdef inline Attribute attribute(owner, str name) except *:
    """Locate an attribute. Access is fastest for instances of `owner` and of its direct subclasses."""
    descriptor = getattr(owner, name)
    if not PyObject_TypeCheck(descriptor, &PyMemberDescr_Type):
        raise TypeError(f"{name} is not in the __slots__ of {owner}")
    return Attribute(<PyTypeObject*>owner, (<PyMemberDescrObject*>descriptor).d_member.offset)


cdef inline object load(instance, Attribute attribute):
    cdef PyObject* value = _address(instance, attribute)[0]
    if value is NULL:
        raise AttributeError
    return <object>value


cdef inline int store(instance, Attribute attribute, value) except -1:
    cdef PyObject** address = _address(instance, attribute)
    cdef PyObject* previous = address[0]
    Py_INCREF(value)
    address[0] = <PyObject*>value
    Py_XDECREF(previous)
    return 0


cdef inline int prefetch_value(instance, Attribute attribute, Py_ssize_t size) except -1:
    """Start loading the first bytes of a value. `load` would wait for them, to count its reference."""
    cdef const char* value = <const char*>_address(instance, attribute)[0]
    while size > 0:
        prefetch_memory(value + size - 1)
        size -= CACHE_LINE_BYTES
    prefetch_memory(value)
    return 0


cdef inline PyObject** _address(instance, Attribute attribute) except NULL:
    cdef PyTypeObject* kind = Py_TYPE(instance)
    if kind.tp_base != attribute.owner and not PyObject_TypeCheck(instance, attribute.owner):
        raise TypeError
    return <PyObject**>(<char*><PyObject*>instance + attribute.offset)
