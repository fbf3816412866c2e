"""Generates commands from random bytes, which it reads as one large number.

A Hypothesis draw takes about 0.1 ms, so Hypothesis draws only one seed for a whole batch. Each choice here
divides the number by the count of alternatives: the remainder picks one, and the quotient feeds the next
choice. An exhausted number yields zeros, which pick the first alternative.

Arguments come from small pools, so that the commands of a batch often use the same keys.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from hypothesis import strategies as st

Argument = bytes | str | int
Command = tuple[bytes, ...]
Part = Callable[["Digits"], Command]
"""A generator for some arguments of a command."""

BYTES_PER_COMMAND = 24


class Digits:
    """A number that is read digit by digit, with a different base for each digit."""

    __slots__ = ("left",)

    def __init__(self, data: bytes) -> None:
        self.left = int.from_bytes(data, "little")

    def below(self, limit: int) -> int:
        """The next digit."""
        self.left, digit = divmod(self.left, limit)
        return digit


def as_bytes(arg: Argument) -> bytes:
    return arg if isinstance(arg, bytes) else str(arg).encode()


def read_commands(commands: Sequence[Part], data: bytes) -> list[Command]:
    """Generate one command per BYTES_PER_COMMAND bytes. All generators are equally likely."""
    pieces = (data[start : start + BYTES_PER_COMMAND] for start in range(0, len(data), BYTES_PER_COMMAND))
    choose = one_of(*commands)
    return [choose(Digits(piece)) for piece in pieces]


def pick(*pool: Argument) -> Part:
    """One argument from the pool."""
    choices = [(as_bytes(arg),) for arg in pool]
    return lambda digits: choices[digits.below(len(choices))]


def any_case(*options: str) -> Part:
    """One of the options, in upper or lower case."""
    return pick(*options, *(option.lower() for option in options))


def one_of(*parts: Part) -> Part:
    """One of the parts, with equal probability."""
    return lambda digits: parts[digits.below(len(parts))](digits)


def integers(low: int, high: int) -> Part:
    """An integer from `low` to `high`, inclusive."""
    return lambda digits: (b"%d" % (low + digits.below(high - low + 1)),)


def floats(low: float, high: float) -> Part:
    """A float from `low` to `high`, at full precision."""
    return lambda digits: (repr(low + digits.below(1 << 32) / (1 << 32) * (high - low)).encode(),)


def texts(longest: int) -> Part:
    """Up to `longest` arbitrary bytes."""
    return lambda digits: (bytes([digits.below(256) for _ in range(digits.below(longest + 1))]),)


def concat(*parts: Part | Argument) -> Part:
    """A sequence of literal arguments and parts."""
    sequence = [part if callable(part) else pick(part) for part in parts]

    def read(digits: Digits) -> Command:
        found: Command = ()
        for part in sequence:
            found += part(digits)
        return found

    return read


def several(part: Part, most: int = 3, least: int = 0) -> Part:
    """The part, repeated `least` to `most` times."""

    def read(digits: Digits) -> Command:
        found: Command = ()
        for _ in range(least + digits.below(most - least + 1)):
            found += part(digits)
        return found

    return read


def formatted(text: str, part: Part) -> Part:
    """Each argument of the part inside a template. For example, `({}` makes a range bound exclusive."""
    before, _, after = text.encode().partition(b"{}")
    return lambda digits: tuple(before + arg + after for arg in part(digits))


def joined(*parts: Part) -> Part:
    """The parts concatenated into one argument."""
    return lambda digits: (b"".join(concat(*parts)(digits)),)


KEYS = pick("a", "b", "c", "{t}1", "{t}2", "", b"\x00\xff\r\n")
ODD_NUMBERS = (
    "", " 1", "1 ", "+1", "01", "-0", "00", "1_0", "1.0", "0x10", "1e3", "--1", "-", "x", "1\x00", "nan",
    "inf", "-inf", "١٢", "1\n", "²",
    (1 << 63) - 1, -(1 << 63), 1 << 63, -(1 << 63) - 1, (1 << 64) - 1, 1 << 64, (1 << 63) - 2, 10**30,
)  # fmt: skip
"""Malformed numbers and boundary values."""

TEXTS = pick(
    "x", "", "hello", "0", "-1", "12", "1.5", "-2.25e2", "9223372036854775800", b"\x00\xff\r\n", "y" * 44,
    "y" * 45, "ohmytext", "mynewtext", "3.0e-5", "1e17", "inf", "-inf", "1e400", ".5", "5.", *ODD_NUMBERS,
)  # fmt: skip
INTEGERS = one_of(
    integers(-12, 12),
    integers(-3, 3),
    pick(100, -100, 1 << 31, -(1 << 31) - 1, 1 << 32, 9223372036854776, 4611686018427387904, *ODD_NUMBERS),
)
FUTURE_MS = pick(4_000_000_000_000, 4_000_000_500_000, 5_000_000_000_000)
"""Unix times in the far future."""
PAST_MS = pick(1, 1000, 1_000_000_000_000)
ODD_COUNTS = tuple(arg for arg in ODD_NUMBERS if arg not in ("01", "+1"))
"""Those that no parser reads as a small positive number, so they are safe as a sample size or a TTL."""
TTLS = pick(0, -1, 1_000_000, 2_000_000, *ODD_COUNTS)
"""TTLs that never run out in the middle of a test."""


def drawn(*commands: Part) -> st.SearchStrategy[Command]:
    """A Hypothesis strategy for one command, for tests that draw each command separately."""
    choose = one_of(*commands)
    return st.binary(min_size=BYTES_PER_COMMAND, max_size=BYTES_PER_COMMAND).map(
        lambda data: choose(Digits(data))
    )
