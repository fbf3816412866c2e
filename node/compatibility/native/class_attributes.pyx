"""`setattr` refuses compiled classes. The C API allows new attributes, unless they overload an operator."""

from cpython.object cimport PyTypeObject
from cpython.type cimport PyType_Modified


def add_attribute(type owner not None, str name not None, value):
    (<dict>(<PyTypeObject*>owner).tp_dict)[name] = value
    PyType_Modified(owner)
