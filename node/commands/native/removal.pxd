# The last step of a command that removes elements from a container.

from shoal.node.commands.native.call cimport DONE, FAILED, NativeCall, Outcome


cdef inline Outcome finish_removal(
    NativeCall call, str event, Py_ssize_t removed, Py_ssize_t left
) except FAILED:
    """Count the access, record the change, and delete the key if its last element is gone."""
    call.touch()
    call.changed(event, removed)
    if removed and not left:
        call.remove()
        call.announce("del")
    return DONE
