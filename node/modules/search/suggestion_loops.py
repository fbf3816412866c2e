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
MAX_LETTERS = 255
MAX_BYTES = 512
BEYOND = b"\xff"
"""Sorts after each letter of UTF-8."""

_ROOTS = array("d", [sqrt(1 + extra) for extra in range(MAX_LETTERS + 1)])
"""By the number of letters that are left to type: the divisor of the score. See `Best`."""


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
    """Return the sort key of a suggestion: its folded text, a zero byte, and the text if that differs.

    So keys sort without regard to case.
    """
    start = folded(text)
    return start + b"\0" if start == text else start + b"\0" + text


def text_of(key: bytes) -> bytes:
    """Return the suggestion whose key this is. The reverse of `key_of`."""
    start, _, text = key.partition(b"\0")
    return text or start


def _letter_end(text: bytes, start: int) -> int:
    """Return the end of the UTF-8 letter that begins at `start`."""
    end = start + 1
    while end < len(text) and text[end] & 0xC0 == 0x80:  # a continuation byte
        end += 1
    return end


def one_edit_away(word: bytes, first_from: Callable[[bytes], bytes], skips_last: bool) -> set[bytes]:
    """Return the strings that deleting, replacing or inserting one letter makes of a word.

    A new letter is tried only if some string of a sorted collection has it after the same start. `first_from`
    returns the lowest of those strings from a bound on, or an empty one. The result may include the word
    itself, and strings that are not in the collection.

    With `skips_last`, the last letter is only deleted. As a prefix, that result covers its other edits.
    """
    found = set()
    start = 0
    while start <= len(word):
        end = _letter_end(word, start)
        head = word[:start]
        rest = word[start:]
        tail = word[end:]
        found.add(head + tail)
        if skips_last and not tail:
            break
        # Begin at the space, to skip control bytes such as those that end a key or mark a stem.
        other = first_from(head + b" ")
        while other and other.startswith(head):
            longer = other[: _letter_end(other, start)]
            found.add(longer + tail)  # replaces the letter
            found.add(longer + rest)  # inserts before it
            # Skip all strings with this letter. `max` ensures progress even in invalid UTF-8.
            other = first_from(max(longer + BEYOND, other + b"\0"))
        start = end
    return found


class Chunk:
    """Neighboring suggestions, in columns."""

    def __init__(self) -> None:
        self.keys: list[bytes] = []
        self.payloads: list[bytes] = []
        self.scores = array("d")
        self.serials = array("q")
        """In the order in which the suggestions were added."""
        self.lengths = bytearray()
        """In letters."""
        # Bounds on the highest score, the lowest serial and the least length, which let a search skip it.
        self.top = 0.0
        self.oldest = 0
        self.shortest = MAX_LETTERS

    def part(self, start: int, end: int) -> Chunk:
        """Return a copy of a range of the suggestions, with the bounds of the whole chunk."""
        part = Chunk()
        part.keys = self.keys[start:end]
        part.payloads = self.payloads[start:end]
        part.scores = self.scores[start:end]
        part.serials = self.serials[start:end]
        part.lengths = self.lengths[start:end]
        part.top = self.top
        part.oldest = self.oldest
        part.shortest = self.shortest
        return part

    def tightened(self) -> Chunk:
        """Make the bounds exact again, and return the chunk itself."""
        self.top = max(0.0, max(self.scores))
        self.oldest = min(self.serials)
        self.shortest = min(self.lengths)
        return self


class Table:
    """All suggestions of a key. Only a table without any has an empty chunk."""

    def __init__(self) -> None:
        self.chunks = [Chunk()]
        self.bounds: list[bytes] = []
        """The lowest key that belongs in each chunk but the first."""
        self.count = self.size = self.payload_count = self.serial = 0
        """`size` is the bytes of all keys and payloads, and `serial` is that of the next new suggestion."""

    def copied(self) -> Table:
        """Return a copy that shares no chunk with this table."""
        copy = Table()
        copy.chunks = [chunk.part(0, CHUNK_SIZE) for chunk in self.chunks]
        copy.bounds = self.bounds[:]
        copy.count = self.count
        copy.size = self.size
        copy.serial = self.serial
        copy.payload_count = self.payload_count
        return copy

    def put(self, text: bytes, score: float, payload: bytes, adds: bool) -> None:
        """Add a suggestion, or update it. With `adds`, the score is added to the present one.

        An empty payload keeps the old one. A score that is not a number becomes 0.
        """
        key = key_of(text)
        score = array_casts.single(score)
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
        """Insert a new suggestion at a position of a chunk, with a score of 0 and no payload."""
        chunk.keys.insert(at, key)
        chunk.payloads.insert(at, b"")
        chunk.scores.insert(at, 0.0)
        chunk.serials.insert(at, self.serial)
        chunk.lengths.insert(at, length)
        chunk.shortest = min(chunk.shortest, length)
        self.count += 1
        self.serial += 1
        self.size += len(key)

    def remove(self, text: bytes) -> bool:
        """Remove a suggestion, and return whether it was present."""
        key = key_of(text)
        number = bisect_right(self.bounds, key)
        chunk = self.chunks[number]
        at = bisect_left(chunk.keys, key)
        if at == len(chunk.keys) or chunk.keys[at] != key:
            return False
        payload = chunk.payloads.pop(at)
        del chunk.keys[at], chunk.scores[at], chunk.serials[at], chunk.lengths[at]
        self.count -= 1
        self.size -= len(key) + len(payload)
        self.payload_count -= len(payload) > 0
        if not chunk.keys and self.bounds:
            del self.chunks[number], self.bounds[max(number - 1, 0)]
        elif len(chunk.keys) % 32 == 8:  # copy it now and then: an array keeps its room when it shrinks
            self.chunks[number] = chunk.part(0, CHUNK_SIZE).tightened()
        return True

    def first_from(self, lowest: bytes) -> bytes:
        """Return the first key that is not below `lowest`, or an empty one if there is none."""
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
        self._table = table
        self._count = count
        self._typed = typed
        """The length of the prefix in bytes, although that of a suggestion is in letters."""
        self._check = check
        self._heap: list[tuple[float, int, bytes, bytes]] = []
        """The best so far, with the worst of them on top: rank, negated serial, key and payload."""
        # What a suggestion has to beat once the heap is full.
        self._last_rank = -inf
        self._last_serial = table.serial

    def search(self, lowest: bytes, beyond: bytes, factor: float, fixed_score: float) -> None:
        """Offer each suggestion with a key from `lowest` to before `beyond`.

        Its score is multiplied by `factor`. Unless it is 0, `fixed_score` replaces the score. A chunk is
        skipped if its bounds show that none of its suggestions can win.
        """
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
            scores = array_casts.doubles(chunk.scores)
            serials = array_casts.integers(chunk.serials)
            for at in range(start, end):
                extra = chunk.lengths[at] - self._typed
                rank = _rank(fixed_score or scores[at], factor, roots[max(extra, -extra)])
                if self._wins(rank, serials[at]):
                    self._keep((rank, -serials[at], chunk.keys[at], chunk.payloads[at]))

    def _wins(self, rank: float, serial: int) -> bool:
        return rank > self._last_rank or (rank == self._last_rank and serial < self._last_serial)

    def _keep(self, entry: tuple[float, int, bytes, bytes]) -> None:
        """Add an entry to the heap, in place of the worst one if it is full."""
        if len(self._heap) < self._count:
            heappush(self._heap, entry)
        else:
            heapreplace(self._heap, entry)
        if len(self._heap) == self._count:
            self._last_rank = self._heap[0][0]
            self._last_serial = -self._heap[0][1]

    def in_order(self) -> list[tuple[bytes, float, bytes]]:
        """Return the text, rank and payload of each."""
        return [(text_of(key), rank, payload) for rank, _, key, payload in sorted(self._heap, reverse=True)]


def _rank(score: float, factor: float, root: float) -> float:
    """Return `score * factor / root`, rounded to a 32-bit float after each operation."""
    return array_casts.single(array_casts.single(score * factor) / root)


def within_distance(word: str, limit: int, terms: list[bytes]) -> tuple[list[bytes], bytes]:
    """Return the sorted terms that are within a Levenshtein distance, and the lowest later one that may be.

    The terms are walked like a trie. Row n has the distances from the first n letters of the term to the
    starts of the word that are about as long. The next term reuses the rows of the letters that it shares.
    Once a row has no distance within the limit, all terms with that start are skipped.
    """
    # A row has the diagonal band of the matrix, and on each side a cell that stays above the limit.
    width = 2 * limit + 3
    cells = array("q", [limit + 1]) * (width * (len(word) + limit + 2))
    rows = array_casts.integers(cells)
    for length in range(min(limit, len(word)) + 1):
        rows[limit + 1 + length] = length
    found = []
    previous = ""
    depth = 0
    lowest = b""
    for term in terms:
        if term < lowest:
            continue
        letters = term.decode("utf-8", "surrogateescape")
        shared = 0
        while shared < min(depth, len(letters)) and letters[shared] == previous[shared]:
            shared += 1
        previous = letters
        depth = shared
        least = 0
        while depth < len(letters) and least <= limit:
            depth += 1
            least = limit + 1
            for length in range(max(depth - limit, 0), min(depth + limit, len(word)) + 1):
                at = depth * width + limit + 1 + length - depth
                is_same = length > 0 and word[length - 1] == letters[depth - 1]
                # The cheapest of an insertion, a deletion, and a replacement or match.
                rows[at] = min(rows[at - 1] + 1, rows[at - width + 1] + 1, rows[at - width] + (not is_same))
                least = min(least, rows[at])
        missing = len(word) - depth
        if least > limit:
            lowest = letters[:depth].encode("utf-8", "surrogateescape") + BEYOND
            depth -= 1
        elif term and missing <= limit and rows[depth * width + limit + 1 + missing] <= limit:
            found.append(term)
    return found, max(lowest, terms[-1] + b"\0")
