# The last step of a command that removes elements from a container.

from shoal.node.commands.native.call cimport DONE, FAILED, NativeCall, Outcome


cdef inline Outcome finish_removal(NativeCall call, Py_ssize_t removed, Py_ssize_t left) except FAILED:
    """Count the access and the changes, and delete the key if its last element is gone."""
    call.touch()
    call.changes += removed
    if removed and not left:
        call.remove()
    return DONE
