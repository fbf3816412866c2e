# cython: annotation_typing=False
"""A chunk of samples, in the same bits as in RedisTimeSeries.

The bits fill 64-bit words from their low end. An uncompressed chunk has two words per sample. A compressed
one keeps its first sample apart, and has two fields for each further one.

The timestamp is stored as the change of the step between timestamps:

    0                     none
    1 to 5 ones and a 0   a signed number of 5, 8, 11, 15 or 32 bits follows
    6 ones                64 bits follow

The value is stored as its XOR with the previous value, without the zeros at both ends:

    0                     the same value
    1 0                   the bits follow, at the same place as last time
    1 1                   the number of leading zeros (5 bits), the length less one (6 bits), and the bits

Source: Pelkonen and others, "Gorilla: A Fast, Scalable, In-Memory Time Series Database", section 4.1.
"""

from __future__ import annotations

from array import array

from shoal.node.modules.time_series import sample_casts

_ALL = 0xFFFFFFFFFFFFFFFF
_ONE = 1
_WIDTHS = b"\x00\x05\x08\x0b\x0f\x20\x40"
_WIDEST = 6
_MAX_LEADING = 31
_PLACE_BITS = 11
_MAX_VALUE_BITS = 2 + _PLACE_BITS + 64
_GROWTH = 32
_NO_WORDS, _ONE_WORD, _ONE_DOUBLE = array("Q"), array("Q", [0]), array("d", [0])
"""Copying an array is much quicker than calling its class."""


class Chunk:
    """`size` is the number of bytes at which it is full. Only the bytes in use are allocated."""

    def __init__(self, size: int, is_compressed: bool) -> None:
        self.size, self.is_compressed = size, is_compressed
        self.full_words = _NO_WORDS[:]
        self.count = self.bits = self.last_word = 0
        self.first_time = self.last_time = self.step = 0
        self.first_value = self.last_value = 0.0
        self.leading = self.trailing = 32
        # What `replace_last` needs to take the last value back.
        self._last_width = self._earlier_leading = self._earlier_trailing = 0
        self._earlier_value = 0.0

    def copied(self) -> Chunk:
        copy = Chunk(self.size, self.is_compressed)
        copy.full_words, copy.last_word = self.full_words[:], self.last_word
        copy.count, copy.bits = self.count, self.bits
        copy.first_time, copy.last_time, copy.step = self.first_time, self.last_time, self.step
        copy.first_value, copy.last_value = self.first_value, self.last_value
        copy.leading, copy.trailing = self.leading, self.trailing
        copy._last_width, copy._earlier_value = self._last_width, self._earlier_value
        copy._earlier_leading, copy._earlier_trailing = self._earlier_leading, self._earlier_trailing
        return copy

    def append(self, time: int, value: float) -> bool:
        """Add a sample that is later than all others. Returns False if there is no room."""
        if not self.is_compressed:
            if self.bits + 128 > self.size * 8:
                return False
            self._put(time, 64)
            self._put(sample_casts.bits_of(value), 64)
        elif self.count and not self._compress(time, value):
            return False
        if not self.count:
            self.first_time, self.first_value = time, value
        self.last_time, self.last_value = time, value
        self.count += 1
        return True

    def replace_last(self, value: float) -> None:
        """Give the last sample another value. The result is that of `pack`, so the chunk may grow."""
        if not self.is_compressed:
            self._take_back(64)
            self._put(sample_casts.bits_of(value), 64)
        elif self.count > 1:
            self._take_back(self._last_width)
            self.last_value = self._earlier_value
            self.leading, self.trailing = self._earlier_leading, self._earlier_trailing
            if self.bits + self._width_of(value) > self.size * 8:
                self.size += _GROWTH
            self._put_value(value)
        if self.count == 1:
            self.first_value = value
        self.last_value = value

    def _compress(self, time: int, value: float) -> bool:
        step = time - self.last_time
        change = (step - self.step) & _ALL
        ones = _ones_for(change)
        prefix, width = min(ones + 1, _WIDEST), _WIDTHS[ones]
        room = self.size * 8 - self.bits - prefix - width
        if room < _MAX_VALUE_BITS and room < self._width_of(value):
            return False
        self._put(_low_bits(_ALL, ones), prefix)
        self._put(_low_bits(change, width), width)
        self._put_value(value)
        self.step = step
        return True

    def _moves(self, before: int, after: int) -> bool:
        """Whether bits with these numbers of zeros around them get a place of their own."""
        is_outside = before < self.leading or after < self.trailing
        return is_outside or before + after >= self.leading + self.trailing + _PLACE_BITS

    def _width_of(self, value: float) -> int:
        changed = sample_casts.bits_of(value) ^ sample_casts.bits_of(self.last_value)
        if not changed:
            return 1
        before = min(sample_casts.leading_zeros(changed), _MAX_LEADING)
        after = sample_casts.trailing_zeros(changed)
        if self._moves(before, after):
            return _MAX_VALUE_BITS - before - after
        return 2 + 64 - self.leading - self.trailing

    def _put_value(self, value: float) -> None:
        start, self._earlier_value = self.bits, self.last_value
        self._earlier_leading, self._earlier_trailing = self.leading, self.trailing
        changed = sample_casts.bits_of(value) ^ sample_casts.bits_of(self.last_value)
        if changed:
            before = min(sample_casts.leading_zeros(changed), _MAX_LEADING)
            after = sample_casts.trailing_zeros(changed)
            if self._moves(before, after):
                self.leading, self.trailing = before, after
                self._put(3 | before << 2 | (63 - before - after) << 7, 2 + _PLACE_BITS)
            else:
                self._put(1, 2)
            self._put(changed >> self.trailing, 64 - self.leading - self.trailing)
        else:
            self._put(0, 1)
        self._last_width = self.bits - start

    def _take_back(self, width: int) -> None:
        self.bits -= width
        while len(self.full_words) > self.bits >> 6:
            self.last_word = self.full_words.pop()
        self.last_word = _low_bits(self.last_word, self.bits & 63)

    def _put(self, number: int, width: int) -> None:
        used = self.bits & 63
        self.last_word |= number << used & _ALL
        if used + width >= 64:
            self.full_words.append(self.last_word)
            self.last_word = number >> 64 - used if used else 0
        self.bits += width

    def last_sample(self) -> tuple[int, float] | None:
        return (self.last_time, self.last_value) if self.count else None

    def words(self) -> array[int]:
        words = self.full_words[:]
        if self.bits & 63:
            words.append(self.last_word)
        return words

    def samples(self) -> tuple[array[int], array[float]]:
        """Return the timestamps and the values."""
        return unpack(
            self.full_words,
            self.is_compressed,
            self.count,
            self.first_time,
            self.first_value,
            self.last_word,
            self.bits & 63,
        )


def _ones_for(change: int) -> int:
    if not change:
        return 0
    for ones in range(1, _WIDEST):
        width = _WIDTHS[ones]
        if (change + (_ONE << width - 1)) & _ALL < _ONE << width:
            return ones
    return _WIDEST


def _low_bits(word: int, width: int) -> int:
    return word if width == 64 else word & (_ONE << width) - 1


def pack(times: array[int], values: array[float], size: int, is_compressed: bool) -> Chunk:
    """Return one chunk with all the samples, which is larger than `size` if it has to be."""
    chunk, count = Chunk(size, is_compressed), min(len(times), len(values))
    time_at, value_at = sample_casts.words(times), sample_casts.doubles(values)
    for index in range(count):
        if index and time_at[index] <= chunk.last_time:
            raise ValueError("the samples are not in order")
        while not chunk.append(time_at[index], value_at[index]):
            chunk.size += _GROWTH if is_compressed else 16
    return chunk


def unpack(
    words: array[int],
    is_compressed: bool,
    count: int,
    time: int,
    value: float,
    rest: int = 0,
    rest_bits: int = 0,
) -> tuple[array[int], array[float]]:
    """Decode `count` samples, of which the first is given. RESTORE lets clients send any words.

    `rest` has the bits after the last whole word.
    """
    data, length = sample_casts.words(words), len(words)
    if not 0 <= count <= (length * 32 + (rest_bits >> 1) + 1 if is_compressed else length >> 1):
        raise ValueError("a chunk is too short for its samples")
    if not is_compressed:
        return words[: 2 * count : 2], array("d", words[1 : 2 * count : 2].tobytes())
    times, values = _ONE_WORD * count, _ONE_DOUBLE * count
    time_at, value_at = sample_casts.words(times), sample_casts.doubles(values)
    if count:
        time_at[0], value_at[0] = time, value
    bits, at, step, block, trailing = sample_casts.bits_of(value), 0, 0, 0, 32
    for index in range(1, count):
        head = sample_casts.bits_at(data, length, rest, at)
        if head & 1:
            ones = sample_casts.trailing_zeros(~head & _ALL | 1 << _WIDEST)
            at += min(ones + 1, _WIDEST)
            width = _WIDTHS[ones]
            sign = _ONE << width - 1
            step = (
                step + (_low_bits(sample_casts.bits_at(data, length, rest, at), width) ^ sign) - sign
            ) & _ALL
            at += width
            head = sample_casts.bits_at(data, length, rest, at)
        else:
            at, head = at + 1, head >> 1
        at += 2 if head & 1 else 1
        if head & 3 == 3:
            leading, block = head >> 2 & 31, (head >> 7 & 63) + 1
            trailing = max(64 - leading - block, 0)
            at += _PLACE_BITS
        if head & 1:
            # `head` has at least 63 bits.
            head = sample_casts.bits_at(data, length, rest, at) if head & 2 or block > 61 else head >> 2
            bits ^= _low_bits(head, block) << trailing & _ALL
            at += block
        time = (time + step) & _ALL
        time_at[index], value_at[index] = time, sample_casts.double_of(bits)
    if at > length * 64 + rest_bits:
        raise ValueError("a chunk is too short for its samples")
    return times, values
