"""BITFIELD: integers of any width at any bit of a string."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.node.commands.call import Call
from shoal.node.commands.options import SYNTAX_ERROR
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, KeyUse, block, key_arg, one_key, one_of, token
from shoal.node.commands.string.bitmaps import require_bit_offset
from shoal.node.commands.string.ranges import to_padded
from shoal.node.dataset.algorithms.bits import get_bits, set_bits
from shoal.node.dataset.algorithms.numbers import INT64_MAX, parse_integer, require_integer
from shoal.node.resp.replies import CommandError, Reply
from shoal.support.lazy_dataclasses import dataclass

BAD_TYPE = "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is."
UINT64_MASK = (1 << 64) - 1
ENCODING = Arg("encoding")
OFFSET = Arg("offset", "integer")
GET_BLOCK = block("encoding_offset", ENCODING, OFFSET, token="GET")


@dataclass(frozen=True, slots=True)
class Field:
    """An integer type, such as i16 or u8, at a bit offset."""

    signed: bool
    width: int
    offset: int

    @property
    def limits(self) -> tuple[int, int]:
        """The minimum and maximum value."""
        if self.signed:
            return -(1 << (self.width - 1)), (1 << (self.width - 1)) - 1
        return 0, (1 << self.width) - 1

    @property
    def end_byte(self) -> int:
        return (self.offset + self.width + 7) >> 3

    def read(self, value: bytes | bytearray) -> int:
        return self.wrap(get_bits(value, self.offset, self.width))

    def wrap(self, number: int) -> int:
        """Wrap a number around to the field's width."""
        number &= (1 << self.width) - 1
        return number - (1 << self.width) if self.signed and number >> (self.width - 1) else number

    def fit(self, number: int, overflow: bytes) -> int | None:
        """Apply the overflow mode WRAP, SAT or FAIL. Returns None for a failure."""
        least, greatest = self.limits
        if least <= number <= greatest:
            return number
        if overflow == b"WRAP":
            return self.wrap(number)
        if overflow == b"SAT":
            return least if number < least else greatest
        return None


@dataclass(frozen=True, slots=True)
class Operation:
    """A GET, SET or INCRBY with its operand and overflow mode."""

    name: bytes
    field: Field
    number: int = 0
    overflow: bytes = b"WRAP"

    def result(self, old: int) -> int | None:
        """The field's number afterwards; None if the operation fails."""
        if self.name == b"INCRBY":
            return self.field.fit(old + self.number, self.overflow)
        number = self.number if self.field.signed else self.number & UINT64_MASK
        least, greatest = self.field.limits
        if self.overflow == b"SAT" and number < least and greatest - number > INT64_MAX:
            # The distance to the maximum overflows in Redis and Valkey, so they saturate upwards. Do the
            # same, because mixed replicas must store the same value.
            return greatest
        return self.field.fit(number, self.overflow)


def _use_by_bitfield(argv: Sequence[bytes]) -> KeyUse:
    """Return how BITFIELD uses its key. It only reads if all operations are a complete GET or OVERFLOW."""
    writes = False
    position = 2
    while position < len(argv) and not writes:
        # Any other operation gets a length that overruns the arguments.
        length = _READ_ONLY_LENGTHS.get(argv[position].lower(), len(argv))
        writes = position + length > len(argv)
        position += length
    return KeyUse.RW | KeyUse.ACCESS | KeyUse.UPDATE if writes else KeyUse.RO | KeyUse.ACCESS


_READ_ONLY_LENGTHS = {b"get": 3, b"overflow": 2}
"""The read-only operations and their lengths in arguments."""


@command(
    "BITFIELD",
    arity=-2,
    flags=Flag.WRITE | Flag.DENYOOM,
    group="bitmap",
    since="3.2.0",
    complexity="O(1) for each operation.",
    summary="Reads, sets and increments integers inside a string.",
    keys=one_key(KeyUse.RW | KeyUse.ACCESS | KeyUse.UPDATE | KeyUse.VARIABLE_FLAGS, used_as=_use_by_bitfield),
    arguments=(
        key_arg(),
        Arg(
            "operation",
            "oneof",
            optional=True,
            multiple=True,
            arguments=(
                GET_BLOCK,
                block(
                    "write",
                    Arg(
                        "wrap_sat_fail",
                        "oneof",
                        token="OVERFLOW",
                        optional=True,
                        arguments=(token("WRAP"), token("SAT"), token("FAIL")),
                    ),
                    one_of(
                        "write_operation",
                        block(
                            "encoding_offset_value", ENCODING, OFFSET, Arg("value", "integer"), token="SET"
                        ),
                        block(
                            "encoding_offset_increment",
                            ENCODING,
                            OFFSET,
                            Arg("increment", "integer"),
                            token="INCRBY",
                        ),
                    ),
                ),
            ),
        ),
    ),
)
def bitfield(call: Call, key: bytes, *args: bytes) -> Reply:
    """Run the operations in order. SET replies with the old number, and INCRBY with the new one.

    The string first grows to hold all fields that are written, even if a write then fails to fit.
    """
    operations = list(_parse(args, call.max_bulk_bytes))
    writes = [operation for operation in operations if operation.name != b"GET"]
    if not writes:
        return _read_all(call, key, operations)
    old_value = call.db.change_string(key)
    old_size = -1 if old_value is None else len(old_value)  # so that a new key counts as grown
    value = to_padded(call, key, old_value or b"", max(operation.field.end_byte for operation in writes))
    has_grown = len(value) != old_size
    written = 0
    replies: list[Reply] = []
    for operation in operations:
        field = operation.field
        old = field.read(value)
        if operation.name == b"GET":
            replies.append(old)
            continue
        new = operation.result(old)
        if new is not None and (new != old or has_grown):
            set_bits(value, field.offset, field.width, new & ((1 << field.width) - 1))
            written += 1
        replies.append(new if operation.name == b"INCRBY" or new is None else old)
    if written or has_grown:
        call.db.changed(key, "setbit", written or 1)
    return replies


@command(
    "BITFIELD_RO",
    arity=-2,
    flags=Flag.READONLY | Flag.FAST,
    group="bitmap",
    since="6.0.0",
    complexity="O(1) for each operation.",
    summary="Returns integers stored at bit offsets in a string.",
    keys=one_key(KeyUse.RO | KeyUse.ACCESS),
    arguments=(
        key_arg(),
        Arg(
            "encoding_offset",
            "block",
            token="GET",
            optional=True,
            multiple=True,
            multiple_token=True,
            arguments=(ENCODING, OFFSET),
        ),
    ),
)
def bitfield_ro(call: Call, key: bytes, *args: bytes) -> Reply:
    operations = list(_parse(args, call.max_bulk_bytes))
    if any(operation.name != b"GET" for operation in operations):
        raise CommandError("ERR BITFIELD_RO only supports the GET subcommand")
    return _read_all(call, key, operations)


def _read_all(call: Call, key: bytes, operations: list[Operation]) -> Reply:
    value = call.db.view_string(key) or b""
    return [operation.field.read(value) for operation in operations]


def _parse(args: tuple[bytes, ...], max_bytes: int) -> Iterator[Operation]:
    """Yield the operations. OVERFLOW sets the mode of those that follow it."""
    overflow = b"WRAP"
    rest = iter(args)
    for arg in rest:
        name = arg.upper()
        if name == b"OVERFLOW" and (mode := next(rest, None)) is not None:
            overflow = mode.upper()
            if overflow not in (b"WRAP", b"SAT", b"FAIL"):
                raise CommandError("ERR Invalid OVERFLOW type specified")
            continue
        count = {b"GET": 2, b"SET": 3, b"INCRBY": 3}.get(name)
        given = [part for _, part in zip(range(count or 0), rest, strict=False)]
        if count is None or len(given) < count:
            raise CommandError(SYNTAX_ERROR)
        field = _parse_field(given[0], given[1], max_bytes)
        yield Operation(name, field, require_integer(given[2]) if count == 3 else 0, overflow)


def _parse_field(encoding: bytes, offset: bytes, max_bytes: int) -> Field:
    """Parse a type such as `i16`, and an offset. That counts bits, or after `#`, fields of this width."""
    signed = encoding[:1] == b"i"
    width = parse_integer(encoding[1:])
    if encoding[:1] not in (b"i", b"u") or width is None or not 1 <= width <= (64 if signed else 63):
        raise CommandError(BAD_TYPE)
    scale = width if offset.startswith(b"#") else 1
    return Field(signed, width, require_bit_offset(offset.removeprefix(b"#"), scale, max_bytes))
