"""The compiled counterpart of `gate_checks.py`.

It can only allow a command. Python checks one that is refused here, and replies with the error or holds it.
"""

cimport cython
from cpython.long cimport PyLong_AsUnsignedLongLongMask
from libc.stdint cimport UINT64_MAX

from shoal.node.dataset.native.slots cimport slot_of
from shoal.node.server.native.attributes cimport Attribute, attribute, load
from shoal.node.server.native.commands cimport EXEC, MULTI
from shoal.node.server.native.requests cimport NO_SLOT, REFUSED, arguments_of

from shoal.node.server.gate_table import MARKER_FOR_A_READ, MARKER_FOR_A_WRITE, REPLICA_NEEDS_PYTHON, SLOT
from shoal.node.server.scripting.checks import possible_flags
from shoal.node.server.state import command_entry
from shoal.node.server.state.session import Session

cdef Attribute CLOSED_GATES = attribute(Session, "closed_gates")
cdef Attribute TRANSACTION = attribute(Session, "_transaction")
cdef Attribute USER = attribute(Session, "_user")
cdef Attribute RESTRICTED = attribute(Session, "restricted")
cdef Attribute READONLY = attribute(Session, "_readonly")
cdef Attribute IS_LINK = attribute(Session, "_is_link")

cdef char SERVED = command_entry.SERVED, SERVED_IF_READONLY = command_entry.SERVED_IF_READONLY
cdef char SERVED_FOR_READS = command_entry.SERVED_FOR_READS
cdef int ANY_SLOT = command_entry.ANY_SLOT, SEVERAL_SLOTS = command_entry.SEVERAL_SLOTS


@cython.final
cdef class Checks:
    def __cinit__(self, gates, acl, Commands commands not None):
        self._gates, self._acl, self._commands = gates, acl, commands
        self._need_python = gates.mask(lambda gate: not gate.is_compiled)
        self._closing_exec, self._marker_requests = gates.closing_exec, gates.marker_requests
        self._for_markers = gates.mask(lambda gate: gate.name in (MARKER_FOR_A_WRITE, MARKER_FOR_A_READ))
        self._for_read_markers = gates.mask(lambda gate: gate.name == MARKER_FOR_A_READ)
        self._for_replicas = gates.mask(lambda gate: gate.name == REPLICA_NEEDS_PYTHON)
        self._for_slots = gates.mask(lambda gate: gate.name == SLOT)
        self._has_whole_databases, self.home_slot = gates.config.cluster_whole_databases, NO_SLOT

    cdef int begin(self, bint is_replay) except -1:
        """Read the gates. Replayed commands have passed them before."""
        cdef uint64_t closed = 0 if is_replay else PyLong_AsUnsignedLongLongMask(self._gates.closed_now())
        self._closed = self._closed_by_server = closed & self._need_python
        self.marking = closed & self._for_markers
        self.served = None if is_replay else self._gates.served
        self.serves_any_slot = self.served is not None and self._gates.serves_any_slot
        if self._has_whole_databases:
            self._served_by_server, self._has_databases = self.served, self._gates.has_databases

    cdef int select(self, database) except -1:
        if self._has_whole_databases:
            self.home_slot = NO_SLOT if database.home_slot is None else database.home_slot

    cdef int begin_client(self, session) except -1:
        self._session, self._permissions = session, None
        closed = load(session, CLOSED_GATES) or self._gates.closed_for(session)
        self._closed = self._closed_by_server & PyLong_AsUnsignedLongLongMask(closed)
        if self._has_whole_databases:
            self._check_home_slot(session)
        if load(session, RESTRICTED):
            user = load(session, USER)
            if user.compiled is None:
                user.compiled = Permissions(user, self._acl.catalog, self._commands.all)
            self._permissions = <Permissions?>user.compiled

    cdef int _check_home_slot(self, session) except -1:
        """In a whole database, this one check stands for those of all keys. See `ServerSession.home_slot`."""
        self.served, self._serves_reads = self._served_by_server, False
        if self.home_slot == NO_SLOT or self.served is None:
            return 0
        if self._has_databases and not load(session, IS_LINK):
            return 0
        cdef char level = (<char*>self.served)[self.home_slot]
        self.served, self._serves_reads = None, level == SERVED_FOR_READS
        if level != SERVED:
            self._closed |= self._for_slots

    cdef void end_client(self) noexcept:
        self._session = None

    cdef bint is_open(self, Command command) except -1:
        """Whether no gate needs Python for this command, or for any script that it may run."""
        return not (self._closed & command.gates or command.kind == EXEC) or not self._is_closed(command)

    cdef bint _is_closed(self, Command command) except -1:
        cdef uint64_t gates = 0
        if command.gates == UINT64_MAX:
            for flags in possible_flags(command.entry):
                gates |= <uint64_t>self._gates.closing(command.entry, flags)
            if command.kind == MULTI:  # compiled code runs it only together with its EXEC
                gates &= self._closing_exec
            command.gates = gates
        if command.kind == EXEC and self._closed and load(self._session, TRANSACTION) is not None:
            gates |= <uint64_t>self._gates.closing_queued(load(self._session, TRANSACTION))
        gates |= command.gates
        if self._serves_reads and not command.is_write:
            gates &= ~self._for_slots
        return self._closed & gates != 0

    cdef int check(self, Command command, const Slice* argv, Py_ssize_t argc) except -2:
        """Check the gates, the arity, the slot and the ACL rules. Returns the slot, NO_SLOT or REFUSED."""
        cdef int slot = NO_SLOT
        cdef Py_ssize_t position, span = 0
        self.spans_slots = False
        if not self.is_open(command) or not command.min_args <= argc <= command.max_args:
            return REFUSED
        if command.is_irregular:
            return self._check_by_declaration(command, argv, argc)
        if command.has_keys:
            argv += command.first_key
            slot, span = slot_of(argv[0]), command.key_count or argc - command.first_key - command.after_keys
            if self.served is not None:
                if (<char*>self.served)[slot] != SERVED and not self.serves(command, slot):
                    return REFUSED
                position = command.key_step
                while 0 < position < span and not self.spans_slots:
                    self.spans_slots = slot_of(argv[position]) != slot
                    position += command.key_step
                if self.spans_slots and not self.serves_any_slot:
                    return REFUSED
        if self._permissions is None or self._permissions.allows(command, argv, span, command.key_step or 1):
            return slot
        return REFUSED

    cdef int check_nested(self, Command command, const Slice* argv, Py_ssize_t argc) except -2:
        """`check` within a script or a transaction that runs now. Some gates concern only the outermost."""
        cdef uint64_t closed = self._closed
        self._closed &= self._closing_exec
        cdef int slot = self.check(command, argv, argc)
        self._closed = closed
        return slot

    cdef int check_as_client(self, Command command, const Slice* argv, Py_ssize_t argc) except -2:
        """`check` for a command of a replica that has no reply."""
        cdef uint64_t closed = self._closed
        self._closed &= ~self._for_replicas
        cdef int slot = self.check(command, argv, argc)
        self._closed = closed
        return slot

    cdef int request_marker(self, Command command, bint may_write) except -1:
        """`GateChecks.request_marker`, if a gate calls for it. Only a script can tell that it won't write."""
        if self._marker_requests:
            return 0
        if command.gates == UINT64_MAX:
            self._is_closed(command)
        if command.gates & self.marking & (self._for_markers if may_write else self._for_read_markers):
            self._marker_requests.add(command.entry)

    cdef bint allows_keys(self, Command command, const Slice* keys, Py_ssize_t count) except -1:
        """Check the ACL rules for a script's command and its declared keys."""
        return self._permissions is None or self._permissions.allows(command, keys, count, 1)

    cdef int _check_by_declaration(self, Command command, const Slice* argv, Py_ssize_t argc) except -2:
        """Let Python find the keys and channels, if anything depends on them."""
        cdef int slot = slot_of(argv[1]) if command.has_keys and argc > 1 else NO_SLOT
        if self._permissions is None and (self.served is None or not command.has_keys):
            return slot
        arguments = arguments_of(argv, argc)
        if self._permissions is not None:
            if self._acl.denial(load(self._session, USER), command.entry.spec, arguments) is not None:
                return REFUSED
        if self.served is None:
            return slot
        cdef int common = command.entry.slot(arguments)
        if common == ANY_SLOT:
            return REFUSED if command.has_keys else NO_SLOT
        self.spans_slots = self.serves_any_slot and common == SEVERAL_SLOTS
        slot = slot if self.spans_slots else common
        return slot if self.serves(command, slot) else REFUSED

    cdef bint serves(self, Command command, int slot) except -1:
        cdef char level = (<char*>self.served)[slot]
        if level == SERVED_IF_READONLY:
            return not command.is_write and load(self._session, READONLY)
        return level == SERVED or (level == SERVED_FOR_READS and not command.is_write)
