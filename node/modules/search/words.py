"""Reads the arguments of a command from left to right, and converts numbers."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from hashlib import sha256

from shoal.plugin import CommandError

MISSING = "Expected an argument, but none provided"
WRONG_TYPE = "Could not convert argument to expected type"
OUT_OF_BOUNDS = "Value is outside acceptable bounds"
UNKNOWN = "Unknown argument"

_MAX_DIGITS = 18
_MAX_SHOWN = 256


def shown(word: bytes) -> str:
    """Prepare a client's word for an error text, which must be one line and should be short."""
    return " ".join(word[:_MAX_SHOWN].decode(errors="replace").splitlines())


def bad_arguments(option: str, reason: str) -> CommandError:
    return CommandError(f"Bad arguments for {option}: {reason}")


def unsupported(feature: bytes) -> CommandError:
    return CommandError(f"{shown(feature)} is not supported")


def to_count(word: bytes) -> int | None:
    """Return the integer, or None if the word is none, is negative or has too many digits."""
    return int(word) if word.isdigit() and len(word) <= _MAX_DIGITS else None


def to_whole(word: bytes) -> int | None:
    """Like `to_count`, for an option. A client may have computed it as a float, as redis-py does MAXIDLE."""
    return to_count(word.removesuffix(b".0"))


def to_number(word: bytes) -> float | None:
    """Return the number, which may be infinite, or None. Python alone would also take `1_0` and `nan`."""
    try:
        number = float(word)
    except ValueError:
        return None
    # 0x5F is the underscore.
    return number if number == number and 0x5F not in word and word.strip() == word else None


def rounded(number: float) -> bytes:
    """Print a computed number as Redis does."""
    return b"%d" % number if number.is_integer() and abs(number) < 2.0**63 else b"%.12g" % number


def exact(number: float) -> bytes:
    """Print a stored number without losing digits."""
    return b"%d" % number if number.is_integer() and abs(number) < 2.0**63 else b"%r" % number


def digest(words: Iterable[bytes]) -> bytes:
    """Return a 128-bit hash of a sequence of words, in hex."""
    return sha256(b"".join(b"%d:%b" % (len(word), word) for word in words)).hexdigest()[:32].encode()


class Words:
    """A cursor over the arguments of a command. Its length is the number of words that remain.

    In each method, `option` names what is being read, for the error.
    """

    __slots__ = ("_words", "position")

    def __init__(self, words: Sequence[bytes]) -> None:
        self._words = words
        self.position = 0

    def __len__(self) -> int:
        return len(self._words) - self.position

    def peek(self) -> bytes:
        """Return the next word in upper case, or an empty one at the end."""
        return self._words[self.position].upper() if self.position < len(self._words) else b""

    def keyword(self) -> bytes:
        """Take the next word, in upper case. Only the end gives an empty result: an empty word is a space."""
        position = self.position
        if position == len(self._words):
            return b""
        self.position = position + 1
        return self._words[position].upper() or b" "

    def previous(self) -> bytes:
        return self._words[self.position - 1]

    def skip(self, keyword: bytes) -> bool:
        """Move past the next word if it is this keyword."""
        is_next = self.peek() == keyword
        self.position += is_next
        return is_next

    def take(self, option: str) -> bytes:
        """Take the next word as it is. Raises an error at the end."""
        try:
            word = self._words[self.position]
        except IndexError:
            raise bad_arguments(option, MISSING) from None
        self.position += 1
        return word

    def count(self, option: str, minimum: int = 0, maximum: int = 2**63) -> int:
        """Take an integer that is not negative, from `minimum` to `maximum`."""
        word = self.take(option)
        count = to_whole(word)
        if count is None:
            raise bad_arguments(option, OUT_OF_BOUNDS if to_count(word.removeprefix(b"-")) else WRONG_TYPE)
        if not minimum <= count <= maximum:
            raise bad_arguments(option, OUT_OF_BOUNDS)
        return count

    def number(self, option: str) -> float:
        number = to_number(self.take(option))
        if number is None:
            raise bad_arguments(option, WRONG_TYPE)
        return number

    def choice(self, option: str, choices: Sequence[bytes]) -> bytes:
        """Take a word that must be one of the `choices`, and return it in upper case."""
        word = self.take(option).upper()
        if word not in choices:
            raise bad_arguments(option, UNKNOWN)
        return word

    def counted(self, option: str) -> Sequence[bytes]:
        """Read a count, and that many words."""
        count = self.count(option)
        start = self.position
        if start + count > len(self._words):
            raise bad_arguments(option, MISSING)
        self.position += count
        return self._words[start : self.position]
