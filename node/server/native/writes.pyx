"""Appends to the buffer of `writes/propagation.py`."""

cimport cython
from cpython.bytearray cimport PyByteArray_AS_STRING, PyByteArray_Resize
from libc.string cimport memcpy

from shoal.node.resp.native.buffer cimport contents, to_bytes
from shoal.node.resp.native.writer cimport write_array, write_bulk
from shoal.node.server.native.commands cimport HANDLER

from shoal.node.replication import stream
from shoal.node.server.writes.propagation import EVERYWHERE

cdef bytes MULTI = stream.MULTI, EXEC = stream.EXEC


@cython.final
cdef class Writes:
    def __cinit__(self, propagation):
        self.propagation = propagation
        self.buffer = propagation.writes
        self._unit = propagation.unit
        self._writers = propagation.writers

    cdef int select(self, database) except -1:
        """Set the database of the next writes. The finished ones must have been sent."""
        self._route = (database, EVERYWHERE, None)
        self.propagation.database = database
        self.is_exporting = self.propagation.export is not None

    cdef int record(self, NativeCall call, const Request* request, session, bint is_outermost) except -1:
        """Add what a handler has written to `call.propagated`, or else its command.

        The usual unit, the one write of an outermost command, is finished at once.
        """
        cdef int index
        if not call.propagated.size and request.encoded.data is NULL:
            write_array(&call.propagated, request.argc)
            for index in range(request.argc):
                write_bulk(&call.propagated, request.argv[index])
        cdef Slice write = contents(&call.propagated) if call.propagated.size else request.encoded
        if is_outermost and not self._unit and not call.more_propagated:
            self._add_finished(write)
            return self._note(session)
        self.buffer.append(to_bytes(write))
        self._unit.append(self._route)
        for _ in range(call.more_propagated):  # each needs a route, but their bytes are in the first one's
            self.buffer.append(b"")
            self._unit.append(self._route)

    cdef int _add_finished(self, Slice write) except -1:
        """Consecutive ones share an item, because an object for each would cost a tenth of a SET."""
        if not self.buffer or type(self.buffer[-1]) is not bytearray:
            self.buffer.append(bytearray())
        cdef bytearray last = self.buffer[-1]
        cdef Py_ssize_t size = len(last)
        PyByteArray_Resize(last, size + write.size)
        memcpy(PyByteArray_AS_STRING(last) + size, write.data, write.size)

    cdef int finish(self, session, Command command) except -1:
        """Finish the unit of the outermost command. Python sends one that has to be sorted first."""
        if not self._unit:
            return 0
        cdef bint is_usual = command.has_keys or command.kind != HANDLER  # see FINDS_UNNAMED_KEYS
        for route in self._unit:
            if route is not self._route:
                database, targets, _ = <tuple>route
                is_usual &= database == self._route[0] and targets == self._route[1] and not self.is_exporting
        if not is_usual:
            self.propagation.propagate_recorded(session, command.entry)
            return 0
        if len(self._unit) > 1:
            self.buffer.insert(len(self.buffer) - len(self._unit), MULTI)
            self.buffer.append(EXEC)
        del self._unit[:]
        self._note(session)

    cdef int _note(self, session) except -1:
        if not self._writers or self._writers[-1] is not session:
            self._writers.append(session)
