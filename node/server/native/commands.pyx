"""A server's command table in C types."""

cimport cython
from libc.stdint cimport UINT64_MAX

from shoal.node.commands.native.call cimport Handler
from shoal.node.resp.native.buffer cimport slice_of, to_bytes

from shoal.node.commands.native.handlers import HANDLERS
from shoal.node.commands.spec import Flag
from shoal.node.server.acl.permissions import needed_access
from shoal.node.server.acl.selectors import Access
from shoal.node.server.native import publishing
from shoal.node.server.state.command_entry import NO_SINGLE_KEY, SUBSCRIPTIONS, UNKNOWN

cdef extern from *:
    int leading_zeros "__builtin_clzll" (unsigned long long word) noexcept

cdef dict KINDS = {
    "EVAL": SCRIPT, "EVALSHA": SCRIPT, "FCALL": SCRIPT,
    "EVAL_RO": SCRIPT, "EVALSHA_RO": SCRIPT, "FCALL_RO": SCRIPT,
    "MULTI": MULTI, "EXEC": EXEC, "WATCH": WATCH, "UNWATCH": UNWATCH,
    "INFO": REPORT, "ROLE": REPORT,
    "WAIT": REPORT, "WAITAOF": REPORT,  # they may also block, and add a GETACK to the replicas' output
}

cdef enum:
    MAX_NAME_BYTES = 64

# (begin, last, is_range) of the two keys of a command such as LMOVE
cdef list SOURCE_AND_DESTINATION = [(1, 0, True), (2, 0, True)]


@cython.final
cdef class Command:
    """A `CommandEntry` in C types, with the statistics that have not been added to it yet."""

    def __cinit__(self, bytes name not None, entry, int index):
        spec = entry.spec
        self.name, self.entry, self.index = name, entry, index
        self.kind = KINDS.get(spec.name, CONNECTION if entry.changes_client else OTHER)
        if entry.is_direct:
            self.kind = HANDLER
        self.first_argument = entry.skip
        if name != spec.name.partition("|")[0].lower().encode():  # it has been renamed
            self.kind = OTHER
        self.min_args, self.max_args, self.may_grow = entry.min_args, entry.max_args, entry.may_grow
        self.gates, self.is_write = UINT64_MAX, entry.is_write
        self.is_read, self.changes_data = Flag.READONLY in spec.flags, entry.changes_data
        self.runs_in_scripts, self.is_subscription = entry.runs_in_scripts, spec.name in SUBSCRIPTIONS
        self.is_replconf = spec.name == "REPLCONF"
        self.may_add_job = not (entry.changes_client or spec.name in publishing.HANDLERS)
        for keys in spec.keys:
            self.access |= needed_access(keys.use) if keys.used_as is None else Access.BOTH
        if self.kind in (HANDLER, CONNECTION, WATCH):  # scripts and EXEC have keys that vary
            self.has_keys = entry.names_keys
            self.is_irregular = spec.channels is not None or (self.has_keys and not _locate_keys(self))
        compiled = HANDLERS.get(spec.name) or publishing.HANDLERS.get(spec.name)
        if compiled is not None and spec.plug_in is None:
            self.run = (<Handler?>compiled).run


cdef bint _locate_keys(Command command) except -1:
    """Describe the positions of the keys, unless they depend on the values of arguments."""
    entry, keys = command.entry, command.entry.key_slice
    if [(spec.begin, spec.last, spec.is_range) for spec in entry.spec.keys] == SOURCE_AND_DESTINATION:
        layout = 1, 1, 2, 0
    elif entry.key_position != NO_SINGLE_KEY:
        layout = entry.key_position, 0, 1, 0
    elif keys is not None:
        layout = keys.start, keys.step, 0, -(keys.stop or 0)
    else:
        return False
    first, step, count, after = layout
    if not 0 < first <= command.min_args - max(count, 1) - after:  # a key is optional
        return False
    command.first_key, command.key_step, command.key_count, command.after_keys = first, step, count, after
    return True


@cython.final
cdef class Commands:
    """Finds commands by name, in any case. Each is added when it is first used."""

    def __cinit__(self, table, statistics):
        self._entries, self._subcommands = table.entries, table.subcommands
        self._counted, self.all, self._statistics = [], [], statistics

    cdef Command find(self, Slice name):
        if not 3 <= name.size <= MAX_NAME_BYTES:
            return None
        cdef void* command = self._buckets[_bucket_of(name)]
        while command is not NULL:
            if _is_name(name, slice_of((<Command>command).name)):
                return <Command>command
            command = (<Command>command).next
        return self._add(to_bytes(name).lower())

    cdef Command resolve(self, Command command, const Slice* argv, Py_ssize_t argc):
        """For a container, find the subcommand if this dispatcher runs it."""
        if argc < 2 or argv[1].size > MAX_NAME_BYTES:
            return command
        return command.subcommands.get(to_bytes(argv[1]).lower(), command)

    cdef Command _add(self, bytes name):
        if name not in self._entries and name not in self._subcommands:
            return None
        command = self._create(name, self._entries.get(name, UNKNOWN))
        direct = {
            child: self._create(name, entry)
            for child, entry in self._subcommands.get(name, {}).items()
            if entry.is_direct or entry.changes_client
        }
        command.subcommands = direct or None
        cdef int bucket = _bucket_of(slice_of(name))
        command.next, self._buckets[bucket] = self._buckets[bucket], <void*>command
        return command

    cdef Command _create(self, bytes name, entry):
        self.all.append(Command(name, entry, len(self.all)))
        return self.all[-1]

    cdef int count(self, Command command, int64_t nanoseconds) except -1:
        command.histogram_ns[64 - leading_zeros(nanoseconds) if nanoseconds > 0 else 0] += 1
        command.nanoseconds += nanoseconds
        if not command.is_counted:
            self._counted.append(command)
            command.is_counted = True

    cdef int publish(self) except -1:
        """Move the recorded statistics to the command table."""
        cdef Command command
        cdef int bucket
        cdef int64_t calls = 0
        while self._counted:
            command = self._counted.pop()
            command.entry.nanoseconds += command.nanoseconds
            if command.cross_slot_calls:
                self._statistics.cross_slot_calls[command.entry.spec.full_name] += command.cross_slot_calls
            command.is_counted, command.nanoseconds, command.cross_slot_calls = False, 0, 0
            for bucket in range(HISTOGRAM_BUCKETS):
                if command.histogram_ns[bucket]:
                    command.entry.histogram_ns[bucket] += command.histogram_ns[bucket]
                    calls += command.histogram_ns[bucket]
                    command.histogram_ns[bucket] = 0
        if calls:
            self._statistics.commands += calls


cdef inline bint _is_name(Slice text, Slice name) noexcept:
    """Compare with a name in lower case. Only its letters have a second case."""
    cdef Py_ssize_t index
    cdef char wanted
    if text.size != name.size:
        return False
    for index in range(text.size):
        wanted = name.data[index]
        if text.data[index] | (0x20 if wanted >= c'a' else 0) != wanted:
            return False
    return True


cdef inline int _bucket_of(Slice name) noexcept:
    """The low five bits of a letter are the same in both cases."""
    cdef int first = name.data[0] & 31, second = name.data[1] & 31, last = name.data[name.size - 1] & 31
    return (7 * first + 33 * second + 101 * last + (name.data[name.size // 2] & 31) + name.size) % BUCKETS
