"""A user's ACL rules in C types. The reference is `acl/permissions.py`.

Only a permission is final here. A command that is not allowed goes to Python, which decides again, replies
with the error and writes the ACL log. So these checks leave out rare rules, such as `+get|key`.
"""

cimport cython
from libc.string cimport memcmp

from shoal.node.resp.native.buffer cimport equals, slice_of, to_bytes
from shoal.node.server.native.commands cimport OTHER

from shoal.node.dataset.algorithms.glob import compile_glob

cdef frozenset SPECIAL = frozenset(b"*?[\\")


@cython.final
cdef class KeyPattern:
    """Most patterns are a key or a prefix, which are compared in place."""

    cdef int access
    cdef bytes literal
    cdef bint is_prefix
    cdef object glob  # None for a key or a prefix

    def __cinit__(self, bytes pattern not None, int access):
        self.access = access
        self.is_prefix = pattern.endswith(b"*")
        self.literal = pattern.removesuffix(b"*")
        self.glob = None if SPECIAL.isdisjoint(self.literal) else compile_glob(pattern)

    cdef bint matches(self, Slice key) except -1:
        cdef Slice literal = slice_of(self.literal)
        if self.glob is not None:
            return self.glob(to_bytes(key))
        if not self.is_prefix:
            return equals(key, literal)
        # `*` does not match the empty key.
        return key.size >= max(literal.size, 1) and memcmp(key.data, literal.data, literal.size) == 0


@cython.final
cdef class Selector:
    cdef bytes commands  # a flag for each `Command.index`
    cdef tuple patterns  # None if all keys are allowed

    def __cinit__(self, selector, list bits not None):
        self.commands = bytes([selector.all_commands or selector.commands & bit != 0 for bit in bits])
        if not selector.all_keys:
            self.patterns = tuple([KeyPattern(pattern, access) for pattern, access in selector.keys.items()])

    cdef bint allows_keys(self, const Slice* keys, Py_ssize_t span, int step, int access) except -1:
        cdef Py_ssize_t position = 0
        while position < span:
            for pattern in self.patterns:
                if (<KeyPattern>pattern).access & access == access:
                    if (<KeyPattern>pattern).matches(keys[position]):
                        break
            else:
                return False
            position += step
        return True


@cython.final
cdef class Permissions:
    """Kept in `User.compiled` until the user's rules change."""

    def __cinit__(self, user, catalog, list commands not None):
        self._rules = tuple(user.selectors)
        self._catalog = catalog
        self._commands = commands

    cdef object _bit(self, Command command):
        return 0 if command.kind == OTHER else self._catalog.bit(command.entry.spec)

    cdef bint allows(self, Command command, const Slice* keys, Py_ssize_t span, int step) except -1:
        """Whether one selector allows the command, and every `step`th of `span` arguments as its key."""
        cdef Selector selector
        if command.index >= self._known_commands:
            bits = [self._bit(each) for each in self._commands]
            self._selectors = tuple([Selector(each, bits) for each in self._rules])
            self._known_commands = len(bits)
        for each in self._selectors:
            selector = <Selector>each
            if (<const char*>selector.commands)[command.index]:
                if selector.patterns is None or selector.allows_keys(keys, span, step, command.access):
                    return True
        return False
