"""The part of a server's command table that has compiled handlers."""

cimport cython

from shoal.node.commands.native.call cimport Handler
from shoal.node.resp.native.buffer cimport slice_of

from shoal.node.commands.native.handlers import HANDLERS
from shoal.node.server.acl.permissions import needed_access
from shoal.node.server.acl.selectors import Access
from shoal.node.server.state.command_entry import NO_SINGLE_KEY, WRITES

cdef dict KINDS = {
    "EVAL": SCRIPT, "EVALSHA": SCRIPT, "FCALL": SCRIPT,
    "MULTI": MULTI, "EXEC": EXEC, "WATCH": WATCH, "UNWATCH": UNWATCH,
}

cdef enum:
    BUCKETS = 256

# (begin, last, is_range) of the two keys of a command such as LMOVE
cdef list SOURCE_AND_DESTINATION = [(1, 0, True), (2, 0, True)]


@cython.final
cdef class Command:
    """A `CommandEntry` in C types, with the statistics that have not been added to it yet."""

    def __cinit__(self, bytes name not None, entry, Handler handler, int index):
        self.name, self.entry, self.index = name, entry, index
        self.kind = KINDS.get(entry.spec.name, HANDLER)
        self.min_args, self.max_args, self.may_grow = entry.min_args, entry.max_args, entry.may_grow
        self.gate = READS_OPEN if entry.gate != WRITES else WRITES_OPEN if self.may_grow else REMOVALS_OPEN
        for spec in entry.spec.keys:
            self.access |= needed_access(spec.use) if spec.used_as is None else Access.BOTH
        if entry.spec.channels is not None:
            raise ValueError(f"the ACL rules for the channels of {entry.spec.name} would not be checked")
        if self.kind == SCRIPT or self.kind == EXEC:  # their arguments decide where their keys are
            return
        if self.kind == HANDLER:
            self.run = handler.run
        self.has_keys, self.is_quick = entry.key_position != 0, entry.is_quick
        self.first_key, self.key_count = entry.key_position, 1
        if [(spec.begin, spec.last, spec.is_range) for spec in entry.spec.keys] == SOURCE_AND_DESTINATION:
            self.first_key, self.key_step, self.key_count = 1, 1, 2
        elif entry.key_position == NO_SINGLE_KEY:
            keys = entry.key_slice
            if keys is None or keys.stop is not None:
                raise ValueError(f"the keys of {entry.spec.name} do not run up to its last argument")
            self.first_key, self.key_step, self.key_count = keys.start, keys.step, 0
        if self.first_key >= self.min_args:
            raise ValueError(f"the first key of {entry.spec.name} is optional")


@cython.final
cdef class Commands:
    """Finds commands by name, in any case. A renamed command is left to Python."""

    def __cinit__(self, table):
        self._buckets = [()] * BUCKETS
        self._counted, self.all = [], []
        for declared, handler in (HANDLERS | dict.fromkeys(KINDS)).items():
            name = declared.lower().encode()
            entry = table.entries.get(name)
            if entry is not None and entry.spec.name == declared:
                command = Command(name, entry, handler, len(self.all))
                entry.is_compiled = command.kind in (HANDLER, SCRIPT, MULTI)
                self.all.append(command)
                self._buckets[_bucket_of(slice_of(name))] += (command,)

    cdef Command find(self, Slice name):
        if name.size >= 3:
            for command in <tuple>self._buckets[_bucket_of(name)]:
                if _is_name(name, slice_of((<Command>command).name)):
                    return <Command>command
        return None

    cdef int count(self, Command command, int64_t calls, int64_t nanoseconds) except -1:
        """Record calls that were timed together."""
        cdef int64_t each = nanoseconds // calls
        cdef int bit_length = 0
        while each > 0:
            each >>= 1
            bit_length += 1
        command.histogram_ns[bit_length] += calls
        command.nanoseconds += nanoseconds
        if not command.is_counted:
            self._counted.append(command)
            command.is_counted = True

    cdef int publish(self) except -1:
        """Move the recorded statistics to the command table."""
        cdef Command command
        cdef int bucket
        while self._counted:
            command = self._counted.pop()
            command.entry.nanoseconds += command.nanoseconds
            command.is_counted, command.nanoseconds = False, 0
            for bucket in range(HISTOGRAM_BUCKETS):
                if command.histogram_ns[bucket]:
                    command.entry.histogram_ns[bucket] += command.histogram_ns[bucket]
                    command.histogram_ns[bucket] = 0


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
    return (7 * (name.data[0] & 31) + 33 * (name.data[1] & 31) + (name.data[2] & 31) + name.size) % BUCKETS
