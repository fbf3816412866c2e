# cython: annotation_typing=False
"""Finds the best suggestions with a given start, and similar words. See `suggesting/` and `spelling/`."""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable
from heapq import heappush, heapreplace
from math import inf, sqrt

from shoal.node.modules import array_casts

CHUNK_SIZE = 256
MAX_LETTERS, MAX_BYTES = 255, 512
BEYOND = b"\xff"
"""Sorts after each letter of UTF-8."""

_ROOTS = array("d", [sqrt(1 + extra) for extra in range(MAX_LETTERS + 1)])


def folded(text: bytes) -> bytes:
    """Return valid UTF-8 without case and without zero bytes."""
    if text.isascii() and 0 not in text:
        return text.lower()
    return text.decode("utf-8", "replace").replace("\0", "\ufffd").casefold().encode()


def letter_count(text: bytes) -> int:
    return len(text) if text.isascii() else len(text.decode("utf-8", "replace"))


def fits(text: bytes) -> bool:
    """Whether Redis can hold this as a suggestion, or as a word of a dictionary."""
    return 0 < len(text) <= MAX_BYTES and letter_count(text) <= MAX_LETTERS


def key_of(text: bytes) -> bytes:
    """Keys sort without regard to case."""
    start = folded(text)
    return start + b"\0" if start == text else start + b"\0" + text


def text_of(key: bytes) -> bytes:
    start, _, text = key.partition(b"\0")
    return text or start


def _letter_end(text: bytes, start: int) -> int:
    end = start + 1
    while end < len(text) and text[end] & 0xC0 == 0x80:
        end += 1
    return end


def one_edit_away(word: bytes, first_from: Callable[[bytes], bytes], skips_last: bool) -> set[bytes]:
    """Return what one edit can make of a word, as far as some sorted strings have a start for it.

    `first_from` returns the lowest of those from a bound on, or an empty one.
    With `skips_last`, the last letter is only deleted. As a prefix, the result covers its other edits.
    """
    found, start = set(), 0
    while start <= len(word):
        end = _letter_end(word, start)
        head, rest, tail = word[:start], word[start:], word[end:]
        found.add(head + tail)
        if skips_last and not tail:
            break
        other = first_from(head + b" ")
        while other and other.startswith(head):
            longer = other[: _letter_end(other, start)]
            found.add(longer + tail)
            found.add(longer + rest)
            other = first_from(max(longer + BEYOND, other + b"\0"))
        start = end
    return found


class Chunk:
    """Neighboring suggestions, in columns."""

    def __init__(self) -> None:
        self.keys: list[bytes] = []
        self.payloads: list[bytes] = []
        self.scores, self.serials, self.lengths = array("d"), array("q"), bytearray()
        self.top, self.oldest, self.shortest = 0.0, 0, MAX_LETTERS
        """No entry is beyond these bounds. They let a search skip the chunk."""

    def part(self, start: int, end: int) -> Chunk:
        part = Chunk()
        part.keys, part.payloads = self.keys[start:end], self.payloads[start:end]
        part.scores, part.serials = self.scores[start:end], self.serials[start:end]
        part.lengths = self.lengths[start:end]
        part.top, part.oldest, part.shortest = self.top, self.oldest, self.shortest
        return part

    def tightened(self) -> Chunk:
        self.top, self.oldest, self.shortest = (
            max(0.0, max(self.scores)),
            min(self.serials),
            min(self.lengths),
        )
        return self


class Table:
    """All suggestions of a key. Only a table without any has an empty chunk."""

    def __init__(self) -> None:
        self.chunks = [Chunk()]
        self.bounds: list[bytes] = []
        """The lowest key that belongs in each chunk but the first."""
        self.count = self.size = self.payload_count = self.serial = 0

    def copied(self) -> Table:
        copy = Table()
        copy.chunks, copy.bounds = [chunk.part(0, CHUNK_SIZE) for chunk in self.chunks], self.bounds[:]
        copy.count, copy.size, copy.serial = self.count, self.size, self.serial
        copy.payload_count = self.payload_count
        return copy

    def put(self, text: bytes, score: float, payload: bytes, adds: bool) -> None:
        """An empty payload keeps the old one. A score that is not a number becomes 0."""
        key, score = key_of(text), array_casts.single(score)
        number = bisect_right(self.bounds, key)
        chunk = self.chunks[number]
        at = bisect_left(chunk.keys, key)
        if at == len(chunk.keys) or chunk.keys[at] != key:
            self._insert(chunk, at, key, letter_count(text))
        scores = array_casts.doubles(chunk.scores)
        score = array_casts.single(scores[at] + score) if adds else score
        scores[at] = score if score == score else 0.0
        chunk.top = max(chunk.top, scores[at])
        if payload:
            self.size += len(payload) - len(chunk.payloads[at])
            self.payload_count += not chunk.payloads[at]
            chunk.payloads[at] = payload
        if len(chunk.keys) >= CHUNK_SIZE:
            half = CHUNK_SIZE // 2
            self.chunks[number] = chunk.part(0, half).tightened()
            self.chunks.insert(number + 1, chunk.part(half, CHUNK_SIZE).tightened())
            self.bounds.insert(number, chunk.keys[half])

    def _insert(self, chunk: Chunk, at: int, key: bytes, length: int) -> None:
        chunk.keys.insert(at, key)
        chunk.payloads.insert(at, b"")
        chunk.scores.insert(at, 0.0)
        chunk.serials.insert(at, self.serial)
        chunk.lengths.insert(at, length)
        chunk.shortest = min(chunk.shortest, length)
        self.count, self.serial, self.size = self.count + 1, self.serial + 1, self.size + len(key)

    def remove(self, text: bytes) -> bool:
        key = key_of(text)
        number = bisect_right(self.bounds, key)
        chunk = self.chunks[number]
        at = bisect_left(chunk.keys, key)
        if at == len(chunk.keys) or chunk.keys[at] != key:
            return False
        payload = chunk.payloads.pop(at)
        del chunk.keys[at], chunk.scores[at], chunk.serials[at], chunk.lengths[at]
        self.count, self.size = self.count - 1, self.size - len(key) - len(payload)
        self.payload_count -= len(payload) > 0
        if not chunk.keys and self.bounds:
            del self.chunks[number], self.bounds[max(number - 1, 0)]
        elif len(chunk.keys) % 32 == 8:  # an array keeps its room when it shrinks by one
            self.chunks[number] = chunk.part(0, CHUNK_SIZE).tightened()
        return True

    def first_from(self, lowest: bytes) -> bytes:
        number = bisect_right(self.bounds, lowest)
        chunk = self.chunks[number]
        at = bisect_left(chunk.keys, lowest)
        if at < len(chunk.keys):
            return chunk.keys[at]
        return self.chunks[number + 1].keys[0] if number < len(self.bounds) else b""


class Best:
    """Collects the suggestions of the highest rank. Among equals, the older wins.

    A rank is the score, divided by the root of one more than the letters that are left to type.
    """

    def __init__(self, table: Table, count: int, typed: int, check: Callable[[], None] | None) -> None:
        self._table, self._count, self._typed, self._check = table, count, typed, check
        self._heap: list[tuple[float, int, bytes, bytes]] = []
        self._last_rank, self._last_serial = -inf, table.serial

    def search(self, lowest: bytes, beyond: bytes, factor: float, fixed_score: float) -> None:
        """Consider a range of keys. Unless it is 0, `fixed_score` replaces their scores."""
        table = self._table
        first = bisect_right(table.bounds, lowest)
        last = bisect_right(table.bounds, beyond, first)
        roots = array_casts.doubles(_ROOTS)
        for number in range(first, last + 1):
            chunk = table.chunks[number]
            root = roots[max(chunk.shortest - self._typed, 0)]
            if not self._wins(_rank(fixed_score or chunk.top, factor, root), chunk.oldest):
                continue
            start = bisect_left(chunk.keys, lowest) if number == first else 0
            end = bisect_left(chunk.keys, beyond, start) if number == last else len(chunk.keys)
            if start == end:
                continue
            if self._check is not None:
                self._check()
            scores, serials = array_casts.doubles(chunk.scores), array_casts.integers(chunk.serials)
            for at in range(start, end):
                extra = chunk.lengths[at] - self._typed
                rank = _rank(fixed_score or scores[at], factor, roots[max(extra, -extra)])
                if self._wins(rank, serials[at]):
                    self._keep((rank, -serials[at], chunk.keys[at], chunk.payloads[at]))

    def _wins(self, rank: float, serial: int) -> bool:
        return rank > self._last_rank or (rank == self._last_rank and serial < self._last_serial)

    def _keep(self, entry: tuple[float, int, bytes, bytes]) -> None:
        if len(self._heap) < self._count:
            heappush(self._heap, entry)
        else:
            heapreplace(self._heap, entry)
        if len(self._heap) == self._count:
            self._last_rank, self._last_serial = self._heap[0][0], -self._heap[0][1]

    def in_order(self) -> list[tuple[bytes, float, bytes]]:
        """Return the text, rank and payload of each."""
        return [(text_of(key), rank, payload) for rank, _, key, payload in sorted(self._heap, reverse=True)]


def _rank(score: float, factor: float, root: float) -> float:
    return array_casts.single(array_casts.single(score * factor) / root)


def within_distance(word: str, limit: int, terms: list[bytes]) -> tuple[list[bytes], bytes]:
    """Return the sorted terms that are within a Levenshtein distance, and the lowest later one that may be.

    The terms are walked like a trie. Row n has the distances from the first n letters of the term to the
    starts of the word that are about as long. The next term reuses the rows of the letters that it shares.
    Once a row has no distance within the limit, all terms with that start are skipped.
    """
    width = 2 * limit + 3
    cells = array("q", [limit + 1]) * (width * (len(word) + limit + 2))
    rows = array_casts.integers(cells)
    for length in range(min(limit, len(word)) + 1):
        rows[limit + 1 + length] = length
    found, previous, depth, lowest = [], "", 0, b""
    for term in terms:
        if term < lowest:
            continue
        letters, shared = term.decode("utf-8", "surrogateescape"), 0
        while shared < min(depth, len(letters)) and letters[shared] == previous[shared]:
            shared += 1
        previous, depth, least = letters, shared, 0
        while depth < len(letters) and least <= limit:
            depth, least = depth + 1, limit + 1
            for length in range(max(depth - limit, 0), min(depth + limit, len(word)) + 1):
                at = depth * width + limit + 1 + length - depth
                is_same = length > 0 and word[length - 1] == letters[depth - 1]
                rows[at] = min(rows[at - 1] + 1, rows[at - width + 1] + 1, rows[at - width] + (not is_same))
                least = min(least, rows[at])
        missing = len(word) - depth
        if least > limit:
            lowest = letters[:depth].encode("utf-8", "surrogateescape") + BEYOND
            depth -= 1
        elif term and missing <= limit and rows[depth * width + limit + 1 + missing] <= limit:
            found.append(term)
    return found, max(lowest, terms[-1] + b"\0")
