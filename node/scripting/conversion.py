"""Converts between replies and Lua values.

A nested value passes between Python and Lua as a string of type marks and a flat table of values. One
transfer is faster than one per element. Python also never touches a table that a script built, because it
could not catch errors from its metamethods.

On the way to Lua, the marks are: `v` a plain value, `n` nil, `d` a double, `b` a big number, `t` a verbatim
string, `+` a status and `-` an error. `[]`, `<>` and `{}` enclose an array, a set and a map. On the way back,
`s` is a string, `i` a number, `v` a verbatim string, and `t` and `f` are the booleans.

Source of the rules: Redis's manual, "Data type conversion" of Lua scripts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from shoal.node.resp.replies import (
    BigNumber,
    BulkPairs,
    BulkStrings,
    CommandError,
    FramedBulkStrings,
    NullArray,
    Pairs,
    Reply,
    SetReply,
    Status,
    Verbatim,
)
from shoal.node.resp.writer import encode

INT64_MIN = -(1 << 63)
INT64_MAX = (1 << 63) - 1

ARGUMENTS_MAX = 1000
"""More arguments are passed as a table, because Lua's stack holds only a few thousand."""

ToTable = Callable[[list[Any]], Any]

_AGGREGATES = {b"*": ("[", "]", 1), b">": ("[", "]", 1), b"~": ("<", ">", 1), b"%": ("{", "}", 2)}
"""By RESP type: the opening and the closing mark, and how many replies make one element."""
_LINES: dict[bytes, tuple[str, Callable[[bytes], object]]] = {
    b":": ("v", int),
    b"#": ("v", lambda line: line == b"t"),
    b",": ("d", float),
    b"(": ("b", bytes),
    b"+": ("+", bytes),
    b"-": ("-", bytes),
}
"""By RESP type: the mark of a reply of one line, and how its value is read."""


def to_lua(reply: Reply, resp: int, table: ToTable) -> Any:
    """Convert a reply for `redis.call`. `table` builds a Lua table.

    The result is a plain value, or (marks, True, values), where True tells the sandbox which of the two it
    is. Two common cases have a shorter form: `+` comes with the status itself, and `*` with the finished
    table of a flat array.
    """
    kind = type(reply)
    if kind is bytes or kind is int:
        return reply
    if kind is Status:
        return b"+", True, reply
    if reply is None or kind is NullArray:
        return False if resp == 2 else None
    if kind is BulkStrings or (
        kind is list and all(type(item) is bytes or type(item) is int for item in reply)  # type: ignore[union-attr]
    ):
        return b"*", True, table(reply)  # type: ignore[arg-type]
    if kind is FramedBulkStrings:
        return b"*", True, table(list(reply))  # type: ignore[arg-type]
    if resp == 2 and kind is BulkPairs:
        return b"*", True, table(reply)  # type: ignore[arg-type]
    # NO_REPLY encodes to nothing, and counts as a null.
    return encoded_to_lua(encode(reply, resp) or encode(None, resp), table)


def encoded_to_lua(reply: bytes, table: ToTable) -> tuple[bytes, bool, object]:
    """Convert an encoded reply, other than a status, to marks and values."""
    marks: list[str] = []
    values: list[Any] = []
    _flatten(reply, 0, marks, values)
    return "".join(marks).encode(), True, table(values)


def _flatten(data: bytes, at: int, marks: list[str], values: list[Any]) -> int:
    """Append the marks and values of the encoded reply that begins at `at`; returns where it ends.

    A script reads the bytes that a client would get. So it understands every class of reply that the writer
    knows, and no second list of those classes can fall behind.
    """
    end = data.index(b"\r\n", at)
    kind = data[at : at + 1]
    line = data[at + 1 : end]
    at = end + 2
    if line == b"-1" and kind in b"$*":  # a null of RESP2 is false in Lua
        marks.append("v")
        values.append(False)
    elif kind == b"$":
        end = at + int(line)
        marks.append("v")
        values.append(data[at:end])
        return end + 2
    elif kind in _AGGREGATES:
        opening, closing, parts = _AGGREGATES[kind]
        marks.append(opening)
        for _ in range(parts * int(line)):
            at = _flatten(data, at, marks, values)
        marks.append(closing)
    elif kind == b"=":
        end = at + int(line)
        marks.append("t")
        values += data[at : at + 3], data[at + 4 : end]
        return end + 2
    elif kind == b"_":
        marks.append("n")
    else:
        mark, read = _LINES[kind]
        marks.append(mark)
        values.append(read(line))
    return at


def from_lua(marks: bytes, values: Iterator[Any], resp: int) -> Reply:
    """Convert a script's result to a reply. `resp` is the protocol version that the script selected."""
    position = 0

    def one() -> Reply:
        """Convert the value whose mark is next, with all that is nested in it."""
        nonlocal position
        mark = marks[position : position + 1]
        position += 1
        if mark == b"s":
            return next(values)  # type: ignore[no-any-return]
        if mark == b"i":
            return to_integer(next(values))
        if mark in b"tf":
            return boolean(mark == b"t", resp)
        if mark == b"n":
            return None
        if mark == b"[":
            return list(until(b"]"))
        if mark == b"<":
            return SetReply(list(until(b">")))
        if mark == b"{":
            parts = until(b"}")
            return Pairs([(key, next(parts)) for key in parts])
        if mark == b"+":
            return Status(next(values))
        if mark == b"-":
            return script_error(next(values), counted=next(values))
        if mark == b"d":
            return float(next(values))
        if mark == b"b":
            return BigNumber(next(values).replace(b"\r", b" ").replace(b"\n", b" "))
        return Verbatim(format=next(values)[:3].ljust(3), text=next(values))

    def until(closing: bytes) -> Iterator[Reply]:
        nonlocal position
        while marks[position : position + 1] != closing:
            yield one()
        position += 1

    return one()


def boolean(value: bool, resp: int) -> Reply:
    """Convert a Lua boolean. In RESP2, true is 1 and false is null."""
    if resp == 3:
        return value
    return 1 if value else None


def to_integer(number: float) -> int:
    """Truncate a Lua number. NaN and values out of range become INT64_MIN."""
    if type(number) is float:
        number = int(number) if number - number == 0 else INT64_MIN  # only a finite number gives 0
    return int(number) if INT64_MIN <= number <= INT64_MAX else INT64_MIN


def script_error(text: bytes, *, counted: bool) -> CommandError:
    """Return an error that a script has made or passed on. `counted` means that the statistics have it."""
    error = CommandError(text)
    error.counted = counted
    error.is_from_script = True  # its code may be invented, so the server must not rely on it
    return error
