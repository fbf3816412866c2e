"""Turns tail calls of built-in functions into plain calls, so that their errors have a line number.

In Redis, built-ins are C functions. A tail call such as `return redis.call(...)` keeps the script's frame,
and an error names its line. Shoal's built-ins are Lua functions, so a tail call would replace that frame.

The rule: a tail call of a function just loaded from a table or global (`redis.call`, `s:rep`, `error`) is
patched into a plain call. Tail calls of locals and upvalues stay, because scripts may use them for unbounded
recursion. The two instructions are otherwise equivalent.

Source: the format of Lua 5.1's precompiled chunks, and its instruction set.
"""

from __future__ import annotations

from struct import unpack_from

_HEADER_BYTES = 12
_OPCODE = 0x3F
_CALL = 28
_TAIL_CALL = 29
_FROM_TABLE = frozenset({5, 6, 11})
"""GETGLOBAL, GETTABLE, SELF."""
_WRITES_REGISTER = frozenset({*range(7), *range(10, 22), 28, 36})
"""Instructions whose first operand is a register they set."""
_NIL = 0
_BOOLEAN = 1
_NUMBER = 3
_STRING = 4


def keep_frames(dumped: bytes) -> bytes:
    """Return the precompiled chunk with its tail calls of built-in functions patched."""
    chunk = bytearray(dumped)
    size_t = chunk[8]  # the width of a string's length
    _ChunkPatcher(chunk, size_t).function(_HEADER_BYTES)
    return bytes(chunk)


class _ChunkPatcher:
    """Traverses a chunk's functions. Methods that skip a structure return the position after it."""

    def __init__(self, chunk: bytearray, size_t: int) -> None:
        self.chunk = chunk
        self.size_t = size_t

    def function(self, at: int) -> int:
        """Patch the function at this position and those nested in it, and skip its debug information."""
        at = self.string(at) + 4 + 4 + 4  # the source's name; first and last line, four single bytes
        count = self.number(at)
        self.instructions(at + 4, count)
        at = self.constants(at + 4 + 4 * count)
        count = self.number(at)
        at += 4
        for _ in range(count):  # nested functions
            at = self.function(at)
        at += 4 + 4 * self.number(at)  # line numbers
        count = self.number(at)
        at += 4
        for _ in range(count):  # local variables
            at = self.string(at) + 8
        count = self.number(at)
        at += 4
        for _ in range(count):  # names of upvalues
            at = self.string(at)
        return at

    def instructions(self, at: int, count: int) -> None:
        """Change the opcode of each tail call whose function comes from a table or a global to CALL."""
        for index in range(count):
            offset = at + 4 * index
            instruction = self.number(offset)
            if instruction & _OPCODE == _TAIL_CALL and self._is_from_table(at, index, instruction):
                self.chunk[offset] = self.chunk[offset] & ~_OPCODE | _CALL

    def _is_from_table(self, at: int, index: int, call: int) -> bool:
        """Whether the function called was put into its register by an access to a table."""
        register = call >> 6 & 0xFF  # operand A
        for earlier in range(index - 1, -1, -1):
            instruction = self.number(at + 4 * earlier)
            if instruction >> 6 & 0xFF == register and instruction & _OPCODE in _WRITES_REGISTER:
                return instruction & _OPCODE in _FROM_TABLE
        return False

    def constants(self, at: int) -> int:
        """Skip a function's constants."""
        count = self.number(at)
        at += 4
        for _ in range(count):
            kind = self.chunk[at]
            at += 1
            if kind == _STRING:
                at = self.string(at)
            else:
                at += {_NIL: 0, _BOOLEAN: 1, _NUMBER: 8}[kind]
        return at

    def string(self, at: int) -> int:
        (size,) = unpack_from("<Q" if self.size_t == 8 else "<I", self.chunk, at)
        return at + self.size_t + int(size)

    def number(self, at: int) -> int:
        return int.from_bytes(self.chunk[at : at + 4], "little")
