"""Conditions on a key's value: NX, XX, and the comparisons IFEQ, IFNE, IFDEQ and IFDNE.

SET, DELEX, DELIFEQ and EXEC share them.
"""

from __future__ import annotations

from xxhash import xxh3_64_hexdigest

from shoal.node.commands.origins import DEFAULT_ORIGIN, Origin
from shoal.node.commands.spec import Arg
from shoal.node.dataset.database import WRONG_TYPE
from shoal.node.dataset.types.values import StringValue, Value
from shoal.node.resp.replies import CommandError
from shoal.support.lazy_dataclasses import dataclass

DIGEST_DIGITS = 16
COMPARISONS = frozenset({b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE"})
"""Conditions that are followed by a string or a digest to compare with."""
_OF_DIGESTS = frozenset({b"IFDEQ", b"IFDNE"})
_OF_EQUALS = frozenset({b"IFEQ", b"IFDEQ"})


@dataclass(frozen=True, slots=True)
class Condition:
    """A condition and its operand, if it has one."""

    word: bytes
    """The name, in upper case."""
    operand: bytes = b""

    def holds(self, value: Value | None) -> bool:
        """Evaluate the condition. `value` is None for a missing key, which differs from every operand.

        A comparison raises WRONGTYPE if the value is not a string.
        """
        if self.word not in COMPARISONS:
            return (value is None) == (self.word == b"NX")
        if value is None:
            return self.word not in _OF_EQUALS
        if type(value) is not bytes and type(value) is not bytearray:
            raise CommandError(WRONG_TYPE)
        if self.word not in _OF_DIGESTS:
            return (value == self.operand) == (self.word in _OF_EQUALS)
        if len(self.operand) != DIGEST_DIGITS:
            raise CommandError(f"ERR must be exactly {DIGEST_DIGITS} hexadecimal characters")
        return (string_digest(value) == self.operand.lower()) == (self.word in _OF_EQUALS)


def comparison_args(since: str | None = None, ifeq_origin: Origin = DEFAULT_ORIGIN) -> tuple[Arg, ...]:
    """The choices between comparisons as COMMAND DOCS shows them."""
    return (
        Arg("ifeq-value", token="IFEQ", since=since, origin=ifeq_origin),
        Arg("ifne-value", token="IFNE", since=since),
        Arg("ifdeq-digest", "integer", token="IFDEQ", since=since),
        Arg("ifdne-digest", "integer", token="IFDNE", since=since),
    )


def string_digest(value: StringValue) -> bytes:
    """The XXH3 hash of a string, 64 bits in hexadecimal digits."""
    return xxh3_64_hexdigest(value).encode()
