cimport cython
from libc.stdint cimport uint64_t

from shoal.node.commands.native.call cimport NativeCall
from shoal.node.resp.native.buffer cimport Slice
from shoal.node.server.native.commands cimport Command, Commands
from shoal.node.server.native.permissions cimport Permissions


@cython.final
cdef class Checks:
    cdef object _context, _gates, _acl
    cdef Commands _commands
    cdef uint64_t _need_python  # the gates whose rules are not compiled
    cdef uint64_t _closing_exec, _for_markers, _for_read_markers, _for_replicas, _for_slots
    cdef uint64_t _for_keys_in_flight, _for_asking
    cdef bint _has_whole_databases
    cdef set _marker_requests

    # Set by `begin`
    cdef uint64_t _closed_by_server
    cdef uint64_t marking  # the closed gates that request a marker
    cdef bytearray _served_by_server
    cdef bint serves_any_slot, _has_databases

    # Set by `select`
    cdef int home_slot  # of the database, or NO_SLOT

    cdef bint spans_slots  # whether the command does that `check` has last allowed

    # Set by `begin_client`
    cdef object _session
    cdef bytearray served  # None unless the slots of keys are checked
    cdef bint _serves_reads  # whether the client's home slot is closed only for writes
    cdef uint64_t _closed  # by the server and the client
    cdef Permissions _permissions  # None unless the client is restricted

    cdef int begin(self, bint is_replay) except -1
    cdef int select(self, database) except -1
    cdef int begin_client(self, session) except -1
    cdef int _check_home_slot(self, session) except -1
    cdef void end_client(self) noexcept
    cdef bint is_asking(self) noexcept
    cdef bint is_open(self, Command command) except -1
    cdef int check(self, Command command, const Slice* argv, Py_ssize_t argc) except -2
    cdef int check_in_open_slot(
        self, Command command, const Slice* argv, Py_ssize_t argc, NativeCall call
    ) except -2
    cdef int check_nested(self, Command command, const Slice* argv, Py_ssize_t argc) except -2
    cdef int check_as_client(self, Command command, const Slice* argv, Py_ssize_t argc) except -2
    cdef int request_marker(self, Command command, bint may_write) except -1
    cdef bint allows_keys(self, Command command, const Slice* keys, Py_ssize_t count) except -1

    cdef bint _is_closed(self, Command command) except -1
    cdef bint _passes_keys_in_flight(self, Command command, const Slice* argv, Py_ssize_t argc) except -1
    cdef bint _passes_despite_asking(self, Command command, const Slice* argv, Py_ssize_t argc) except -1
    cdef bint _serves_open_slot(self, Command command, int slot, bint has_all_keys) except -1
    cdef int _check_by_declaration(self, Command command, const Slice* argv, Py_ssize_t argc) except -2
    cdef bint serves(self, Command command, int slot) except -1
