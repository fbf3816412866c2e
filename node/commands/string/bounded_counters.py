"""INCREX: increments a counter within bounds, and can set its expiry in the same step."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import field
from fractions import Fraction

from shoal.node.commands.call import Call
from shoal.node.commands.conditions import Condition
from shoal.node.commands.generic.expiry import has_passed
from shoal.node.commands.options import SYNTAX_ERROR, UNITS, absolute_expiry, expiration_args
from shoal.node.commands.origins import ONLY_VALKEY
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, KeyUse, key_arg, one_key, one_of, token
from shoal.node.commands.string.write_back import write_back
from shoal.node.dataset.algorithms.numbers import (
    INT64_MAX,
    INT64_MIN,
    LONG_DOUBLE_MAX,
    as_long_double,
    format_long_double,
    parse_integer,
    parse_long_double,
)
from shoal.node.resp.replies import CommandError, Decimal, Reply
from shoal.support.lazy_dataclasses import dataclass

Number = int | Fraction | float
"""A float is always infinite."""


@dataclass(frozen=True, slots=True)
class Arithmetic:
    """The integer or floating-point arithmetic of INCREX."""

    parse: Callable[[bytes], Number | None]
    name: str
    """Completes the error text "… is not"."""
    lowest: Number
    highest: Number
    rounded: Callable[[Number], Number]
    formatted: Callable[[Number], bytes]
    reply: Callable[[Number], Reply]
    event: str
    overflow: str
    """The error text for a saturated increment that is itself out of range."""

    def read(self, text: bytes, what: str) -> Number:
        """Parse a number. `what` names it in the error text."""
        number = self.parse(text)
        if number is None:
            raise CommandError(f"ERR {what} is not {self.name}")
        return number

    def read_finite(self, text: bytes, what: str, what_is_infinite: str = "") -> Number:
        """Like `read`, but refuses infinity. `what_is_infinite` replaces `what` in that error text."""
        number = self.read(text, what)
        if isinstance(number, float):
            raise CommandError(f"ERR {what_is_infinite or what} cannot be Infinity")
        return number


def _rounded(number: Number) -> Number:
    """Round to the precision of a long double. Infinity stays."""
    return number if isinstance(number, float) else as_long_double(Fraction(number))


def _printed(number: Number) -> bytes:
    return format_long_double(Fraction(number))


WHOLE = Arithmetic(
    parse=parse_integer,
    name="an integer or out of range",
    lowest=INT64_MIN,
    highest=INT64_MAX,
    rounded=lambda number: number,
    formatted=lambda number: b"%d" % number,
    reply=int,
    event="incrby",
    overflow="ERR applied increment would overflow",
)
FLOATING = Arithmetic(
    parse=parse_long_double,
    name="a valid float",
    lowest=-LONG_DOUBLE_MAX,
    highest=LONG_DOUBLE_MAX,
    rounded=_rounded,
    formatted=_printed,
    reply=lambda number: Decimal(_printed(number)),
    event="incrbyfloat",
    overflow="ERR applied increment would be Infinity",
)

WITH_OPERAND = frozenset({b"BYINT", b"BYFLOAT", b"LBOUND", b"UBOUND", *UNITS})
EXCLUSIVE = (
    frozenset({b"NX", b"XX"}),
    frozenset({b"BYINT", b"BYFLOAT"}),
    frozenset({b"PERSIST", *UNITS}),
    frozenset({b"PERSIST", b"ENX"}),
    frozenset({b"SATURATE"}),
    frozenset({b"LBOUND"}),
    frozenset({b"UBOUND"}),
)
"""Groups of mutually exclusive options. No option may be repeated."""


@dataclass(slots=True)
class Increment:
    """The parsed arguments of INCREX."""

    options: dict[bytes, bytes]
    """The operand of each option by its upper-case name, or b"" if it has none."""
    amount: Number
    arithmetic: Arithmetic = field(init=False)
    lower: Number = field(init=False)
    upper: Number = field(init=False)

    def __post_init__(self) -> None:
        options = self.options
        self.arithmetic = kind = FLOATING if b"BYFLOAT" in options else WHOLE
        lower = kind.read(options[b"LBOUND"], "LBOUND") if b"LBOUND" in options else kind.lowest
        upper = kind.read(options[b"UBOUND"], "UBOUND") if b"UBOUND" in options else kind.highest
        if lower > upper:
            raise CommandError("ERR LBOUND can't be greater than UBOUND")
        self.lower = max(lower, kind.lowest)
        self.upper = min(upper, kind.highest)

    def applied_to(self, old: Number) -> Number | None:
        """Return the new value, or None if it is out of bounds and SATURATE is not given."""
        kind = self.arithmetic
        new = kind.rounded(old + self.amount)
        if self.lower <= new <= self.upper:
            return new
        if b"SATURATE" not in self.options:
            return None
        new = self.upper if new > self.upper else self.lower
        if not kind.lowest <= new - old <= kind.highest:
            raise CommandError(kind.overflow)
        return new

    def answer(self, value: Number, applied: Number) -> Reply:
        """Build the reply: the value and the applied increment."""
        kind = self.arithmetic
        return [kind.reply(value), kind.reply(kind.rounded(applied))]


def _parse(args: Sequence[bytes]) -> Increment:
    """Parse the options. Raises CommandError for an unknown one, a missing operand or a conflict."""
    options: dict[bytes, bytes] = {}
    amount: Number = 1
    rest: Iterator[bytes] = iter(args)
    for arg in rest:
        name = arg.upper()
        groups = [group for group in EXCLUSIVE if name in group]
        operand = next(rest, None) if name in WITH_OPERAND else b""
        if not groups or operand is None or any(not group.isdisjoint(options) for group in groups):
            raise CommandError(SYNTAX_ERROR)
        options[name] = operand
        if name in (b"BYINT", b"BYFLOAT"):
            kind = WHOLE if name == b"BYINT" else FLOATING
            amount = kind.read_finite(operand, "Increment", "BYFLOAT increment")
    increment = Increment(options, amount)
    if b"ENX" in options and UNITS.keys().isdisjoint(options):
        raise CommandError("ERR ENX flag requires an expiration")
    return increment


@command(
    "INCREX",
    arity=-2,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.FAST,
    group="string",
    since="8.8.0",
    complexity="O(1)",
    summary="Adds a number to a counter, with optional bounds and expiry.",
    keys=one_key(KeyUse.RW | KeyUse.ACCESS | KeyUse.UPDATE),
    arguments=(
        key_arg(),
        Arg(
            "condition",
            "oneof",
            optional=True,
            since="9.2.0",
            origin=ONLY_VALKEY,
            arguments=(token("NX"), token("XX")),
        ),
        one_of(
            "increment",
            Arg("float", "double", token="BYFLOAT"),
            Arg("integer", "integer", token="BYINT"),
            optional=True,
        ),
        token("SATURATE", optional=True),
        Arg("lowerbound", token="LBOUND", optional=True),
        Arg("upperbound", token="UBOUND", optional=True),
        expiration_args(token("PERSIST")),
        token("ENX", optional=True),
    ),
)
def increx(call: Call, key: bytes, *args: bytes) -> Reply:
    """Increment within the bounds, and return the value and the applied increment, which is 0 if refused.

    It is propagated as SET, because replicas may lack the command or round differently.
    """
    request = _parse(args)
    options = request.options
    kind = request.arithmetic
    db = call.db
    expiry = next(
        (absolute_expiry(unit, options[unit], call.now_ms, "increx") for unit in UNITS if unit in options),
        None,
    )
    value = db.change_string(key)
    old = kind.read_finite(b"0" if value is None else bytes(value), "value")
    condition_holds = all(Condition(arg).holds(value) for arg in (b"NX", b"XX") if arg in options)
    new = request.applied_to(old) if condition_holds else None
    if new is None:
        return request.answer(old, 0)
    had_expiry = db.expiry(key) is not None
    # ENX sets the expiry only if the key has none.
    if b"ENX" in options and had_expiry:
        expiry = None
    if expiry is not None and has_passed(call, expiry):  # only on a primary
        if db.delete(key):
            db.changed(key, "del")
            call.propagate(b"DEL", key)
        return request.answer(new, new - old)
    text = kind.formatted(new)
    write_back(db, key, text)  # keeps the expiry
    db.changed(key, kind.event)
    if expiry is not None:
        db.set_expiry(key, expiry)
        db.announce(key, "expire")
        call.propagate(b"SET", key, text, b"PXAT", b"%d" % expiry)
    elif b"PERSIST" in options:
        if had_expiry:
            db.set_expiry(key, None)
            db.announce(key, "persist")
        call.propagate(b"SET", key, text)
    else:
        call.propagate(b"SET", key, text, b"KEEPTTL")
    return request.answer(new, new - old)
