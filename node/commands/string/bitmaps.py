"""SETBIT, GETBIT, BITCOUNT, BITPOS and BITOP."""

from __future__ import annotations

from collections.abc import Callable
from functools import reduce
from operator import and_, or_, xor

from shoal.node.commands.call import Call
from shoal.node.commands.options import SYNTAX_ERROR
from shoal.node.commands.origins import DEFAULT_ORIGIN, Form, Origin, opt_in
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, KeyUse, block, key_arg, key_at, one_key, one_of, token
from shoal.node.commands.string.ranges import to_padded
from shoal.node.dataset.algorithms.bits import count_bits, find_bit, get_bits, set_bits
from shoal.node.dataset.algorithms.numbers import parse_integer, require_integer
from shoal.node.resp.limits import MAX_BULK_BYTES
from shoal.node.resp.replies import CommandError, Reply

BAD_OFFSET = "ERR bit offset is not an integer or out of range"
BAD_BIT = "ERR bit is not an integer or out of range"
READ = one_key(KeyUse.RO | KeyUse.ACCESS)
START = Arg("start", "integer")
END = Arg("end", "integer")
UNIT = one_of("index_unit", token("BYTE"), token("BIT"), optional=True, since="7.0.0")
UNIT_HISTORY = (("7.0.0", "Accepts `BYTE|BIT`."),)


def require_bit_offset(text: bytes, scale: int = 1, max_bytes: int = MAX_BULK_BYTES) -> int:
    """Parse a bit's position, which must lie inside a string of `max_bytes`, or raise CommandError.

    The number is multiplied by `scale`, for an offset of BITFIELD that counts fields.
    """
    number = parse_integer(text)
    if number is None or not 0 <= number * scale < max_bytes * 8:
        raise CommandError(BAD_OFFSET)
    return number * scale


@command(
    "SETBIT",
    arity=4,
    flags=Flag.WRITE | Flag.DENYOOM,
    group="bitmap",
    since="2.2.0",
    complexity="O(1), plus O(N) for N bytes of padding.",
    summary="Writes one bit of a string and returns its old value.",
    keys=one_key(KeyUse.RW | KeyUse.ACCESS | KeyUse.UPDATE),
    arguments=(key_arg(), Arg("offset", "integer"), Arg("value", "integer")),
)
def setbit(call: Call, key: bytes, offset: bytes, bit: bytes) -> Reply:
    position = require_bit_offset(offset, max_bytes=call.max_bulk_bytes)
    if bit not in (b"0", b"1"):
        raise CommandError(BAD_BIT)
    old_value = call.db.change_string(key)
    old_size = -1 if old_value is None else len(old_value)  # so that a new key counts as a change
    value = to_padded(call, key, old_value or b"", (position >> 3) + 1)
    old = get_bits(value, position, 1)
    if len(value) != old_size or old != int(bit):
        set_bits(value, position, 1, int(bit))
        call.db.changed(key, "setbit")
    return old


@command(
    "GETBIT",
    arity=3,
    flags=Flag.READONLY | Flag.FAST,
    group="bitmap",
    since="2.2.0",
    complexity="O(1)",
    summary="Returns a bit of a string, 0 beyond its end.",
    keys=READ,
    arguments=(key_arg(), Arg("offset", "integer")),
)
def getbit(call: Call, key: bytes, offset: bytes) -> Reply:
    position = require_bit_offset(offset, max_bytes=call.max_bulk_bytes)
    return get_bits(call.db.view_string(key) or b"", position, 1)


@command(
    "BITCOUNT",
    arity=-2,
    flags=Flag.READONLY,
    group="bitmap",
    since="2.6.0",
    forms=(Form("without an end", opt_in("8.0.0"), lambda words: words[1] if len(words) == 2 else None),),
    complexity="O(N) for N bytes.",
    summary="Returns how many bits are set in a string or a range of it.",
    keys=READ,
    arguments=(key_arg(), block("index", START, END, UNIT, optional=True)),
    history=UNIT_HISTORY,
)
def bitcount(call: Call, key: bytes, *args: bytes) -> Reply:
    if len(args) == 1 and call.emulates_valkey:  # Valkey accepts a start without an end
        args = (args[0], b"-1")
    if len(args) not in (0, 2, 3):
        raise CommandError(SYNTAX_ERROR)
    start = require_integer(args[0]) if args else 0
    end = require_integer(args[1]) if args else -1
    unit = _unit(args[2:])
    value = call.db.view_string(key)
    if value is None or end < start < 0:  # clamping could turn this inverted range into index 0
        return 0
    span = _bit_range(len(value), start, end, unit)
    return count_bits(value, *span) if span else 0


@command(
    "BITPOS",
    arity=-3,
    flags=Flag.READONLY,
    group="bitmap",
    since="2.8.7",
    complexity="O(N) for N bytes.",
    summary="Returns the position of the first 0 or 1 bit in a string.",
    keys=READ,
    arguments=(
        key_arg(),
        Arg("bit", "integer"),
        block("index", START, block("end_index", END, UNIT, optional=True), optional=True),
    ),
    history=UNIT_HISTORY,
)
def bitpos(call: Call, key: bytes, bit: bytes, *args: bytes) -> Reply:
    """Find the first bit with this value. Without an explicit end, the string counts as padded with zeros."""
    wanted = require_integer(bit)
    if wanted not in (0, 1):
        raise CommandError("ERR The bit argument must be 1 or 0.")
    if len(args) > 3:
        raise CommandError(SYNTAX_ERROR)
    start = require_integer(args[0]) if args else 0
    unit = _unit(args[2:])
    end = require_integer(args[1]) if len(args) > 1 else -1
    value = call.db.view_string(key)
    if value is None:
        return -1 if wanted else 0
    span = _bit_range(len(value), start, end, unit)
    if span is None:
        return -1
    found = find_bit(value, wanted, *span)
    if found is None:
        return -1 if wanted or len(args) > 1 else len(value) * 8
    return found


def _unit(args: tuple[bytes, ...]) -> int:
    """Return the bits per index: 8 for BYTE, 1 for BIT."""
    match [arg.upper() for arg in args]:
        case [] | [b"BYTE"]:
            return 8
        case [b"BIT"]:
            return 1
        case _:
            raise CommandError(SYNTAX_ERROR)


def _bit_range(size: int, start: int, end: int, unit: int) -> tuple[int, int] | None:
    """Convert inclusive, possibly negative indexes to a half-open bit range, or None if it is empty."""
    indexes = size * 8 // unit
    start = max(start + indexes, 0) if start < 0 else start
    end = max(end + indexes, 0) if end < 0 else min(end, indexes - 1)
    return None if start > end or not size else (start * unit, (end + 1) * unit)


def _set_in_one(numbers: list[int]) -> int:
    """The bits that are set in exactly one of the numbers."""
    in_any = in_several = 0
    for number in numbers:
        in_several |= in_any & number
        in_any |= number
    return in_any ^ in_several


COMBINATIONS: dict[bytes, Callable[[list[int], int], int]] = {
    b"AND": lambda numbers, _: reduce(and_, numbers),
    b"OR": lambda numbers, _: reduce(or_, numbers),
    b"XOR": lambda numbers, _: reduce(xor, numbers),
    b"NOT": lambda numbers, ones: numbers[0] ^ ones,
    b"DIFF": lambda numbers, _: numbers[0] & ~reduce(or_, numbers[1:]),
    b"DIFF1": lambda numbers, _: ~numbers[0] & reduce(or_, numbers[1:]),
    b"ANDOR": lambda numbers, _: numbers[0] & reduce(or_, numbers[1:]),
    b"ONE": lambda numbers, _: _set_in_one(numbers),
}
"""BITOP's operations, on whole strings as numbers; the second argument has every bit set."""
OF_FIRST_AND_OTHERS = frozenset({b"DIFF", b"DIFF1", b"ANDOR"})
SINCE_8_2 = OF_FIRST_AND_OTHERS | {b"ONE"}


def _operation_arg(name: bytes) -> Arg:
    """Declare an operation. A node that emulates a server before Redis 8.2 refuses the newer ones."""
    return token(name.decode(), origin=Origin(redis="8.2.0") if name in SINCE_8_2 else DEFAULT_ORIGIN)


@command(
    "BITOP",
    arity=-4,
    flags=Flag.WRITE | Flag.DENYOOM,
    group="bitmap",
    since="2.6.0",
    complexity="O(N) for N bytes in all strings.",
    summary="Stores a bitwise combination of strings, padding shorter ones with zeros.",
    keys=(key_at(2, KeyUse.OW | KeyUse.UPDATE), key_at(3, KeyUse.RO | KeyUse.ACCESS, last=-1)),
    arguments=(
        one_of("operation", *map(_operation_arg, COMBINATIONS)),
        key_arg("destkey"),
        key_arg(spec=1, multiple=True),
    ),
)
def bitop(call: Call, operation: bytes, destination: bytes, *keys: bytes) -> Reply:
    """Combine the strings as large integers, store the result and return its length. An empty one deletes."""
    name = operation.upper()
    if name not in COMBINATIONS:
        raise CommandError(SYNTAX_ERROR)
    if name == b"NOT" and len(keys) != 1:
        raise CommandError("ERR BITOP NOT must be called with a single source key.")
    if name in OF_FIRST_AND_OTHERS and len(keys) < 2:
        raise CommandError(f"ERR BITOP {name.decode()} must be called with at least two source keys.")
    sources = [call.db.view_string(key) or b"" for key in keys]
    size = max(map(len, sources))
    if not size:
        if call.db.delete(destination):
            call.db.changed(destination, "del")
            call.propagate(b"DEL", destination)
        return 0
    numbers = [int.from_bytes(source) << (size - len(source)) * 8 for source in sources]
    combined = COMBINATIONS[name](numbers, (1 << size * 8) - 1).to_bytes(size)
    call.db.set(destination, bytearray(combined))
    call.db.changed(destination, "set")
    if name in SINCE_8_2:  # older replicas do not know it
        call.propagate(b"SET", destination, combined)
    return size
