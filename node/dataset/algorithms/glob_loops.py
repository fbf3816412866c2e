# cython: annotation_typing=False
"""Matches a short glob pattern in one pass over the text. `glob.py` reads the pattern."""

from collections.abc import Iterable

MAX_POSITIONS = 63


class Automaton:
    """A literal prefix, followed by up to 63 positions that match one byte each, with stars between them.

    Bit N of the state is set if the first N positions can match the text so far. A byte moves each bit to the
    next position if `accepting[byte]` has that bit. A bit in `stars` also stays, because a star follows it.
    """

    def __init__(self, prefix: bytes, accepting: list[int], stars: int, positions: int) -> None:
        self._prefix = prefix
        self._accepting = accepting
        self._stars = stars
        self._whole = 1 << positions
        """The state bit that means that all positions have matched."""

    def matches(self, text: bytes) -> bool:
        if len(text) == 0 or not text.startswith(self._prefix):
            return False
        return self.matches_after_prefix(text, len(text))

    def matches_after_prefix(self, text: bytes, size: int) -> bool:
        """Run the automaton on a text of `size` bytes that is known to start with the prefix."""
        state = 1
        for at in range(len(self._prefix), size):
            # The result is certain if no match is possible, or if a final star has been reached.
            if not state or state & self._stars & self._whole:
                break
            byte = text[at]
            state = state << 1 & self._accepting[byte] | state & self._stars
        return state & self._whole != 0

    def select(self, texts: Iterable[bytes]) -> list[bytes]:
        return [text for text in texts if self.matches(text)]
