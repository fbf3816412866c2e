"""Calls the Python handler of a command in place of a compiled one.

Such a command uses nothing but keys (`CommandEntry.is_direct`). So the dispatcher does not have to end for
it. It is enough to bring the keyspace up to date before the call, and to read it again afterwards.
"""

cimport cython
from cpython.ref cimport Py_INCREF
from cpython.tuple cimport PyTuple_New, PyTuple_SET_ITEM

from shoal.node.resp.native.buffer cimport slice_of, to_bytes
from shoal.node.resp.native.writer cimport write_array, write_bulk
from shoal.node.server.native.attributes cimport Attribute, attribute, load, store
from shoal.node.server.native.requests cimport arguments_of

from shoal.node.commands import call as call_module
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.session import Session

cdef Attribute HANDLER = attribute(CommandEntry, "handler")
cdef Attribute LAST_ENTRY = attribute(Session, "last_entry")
cdef Attribute PROPAGATED = attribute(call_module.Call, "propagated")

cdef object AS_TYPED = call_module.AS_TYPED


@cython.final
cdef class PythonHandlers:
    def __cinit__(self, keyspace, runner):
        self._keyspace, self._runner, self._propagation = keyspace, runner, runner.propagation

    cdef Writes run(self, NativeCall call, session, const Request* request) except RAISED_ERROR:
        """The counterpart of `CommandRunner.call`, without the timing. It sets `reply`."""
        cdef Command command = <Command>request.command
        cdef tuple args = _arguments(session, request)
        cdef bint has_changed
        call.publish()
        changes = self._keyspace.changes
        store(session, LAST_ENTRY, command.entry)
        try:
            self.reply = load(command.entry, HANDLER)(*args)
        except Exception as error:
            self.reply = self._runner.failed(command.entry, error)
        call.refresh()
        if not call.is_propagating:
            store(session, PROPAGATED, None)
            return NO_WRITES
        has_changed = self._keyspace.changes != changes
        is_exporting = has_changed and self._propagation.on_writes is not None
        if is_exporting or self._propagation.operations or load(session, PROPAGATED) is not None:
            return self._record(call, session, command, arguments_of(request.argv, request.argc), has_changed)
        return IN_CALL if has_changed else NO_WRITES

    cdef Writes _record(
        self, NativeCall call, session, Command command, list argv, bint has_changed
    ) except RAISED_ERROR:
        """Encode the deletions of expired keys, and what the command propagates in place of itself.

        Writes stay in Python if they do not all go to the same place: the database of the client, both the
        AOF and the replicas, and no migration.
        """
        propagation, propagated = self._propagation, load(session, PROPAGATED)
        if has_changed or propagated is not None:
            propagation.record(session, argv)
        cdef list operations = propagation.operations
        if not operations:
            return NO_WRITES
        if propagated is AS_TYPED or not command.has_keys or propagation.on_writes is not None:
            return IN_PYTHON
        index = call.db.index
        for database, _ in operations:
            if database != index:
                return IN_PYTHON
        for _, words in operations:
            write_array(&call.propagated, len(words))
            for word in words:
                text = word if type(word) is bytes else bytes(word)
                write_bulk(&call.propagated, slice_of(<bytes>text))
        call.more_propagated = len(operations) - 1
        operations.clear()
        return IN_CALL


cdef tuple _arguments(session, const Request* request):
    """`(session, *argv[entry.skip :])`"""
    cdef Py_ssize_t index, last_name = (<Command>request.command).first_argument - 1
    cdef tuple args = PyTuple_New(request.argc - last_name)
    for index in range(len(args)):
        value = to_bytes(request.argv[last_name + index]) if index else session
        Py_INCREF(value)
        PyTuple_SET_ITEM(args, index, value)
    return args
