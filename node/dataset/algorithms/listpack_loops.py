# cython: annotation_typing=False
"""Decodes listpacks, and the entries of stream nodes. `structures/listpack.py` describes the elements.

Only `elements` and `index_node` check their input. The others read what this node has written or checked.

A stream id is one integer: the milliseconds above a 64-bit sequence number. In the compiled module, `data` is
a C pointer, which is why the functions assign their bytes to it.
"""

from collections.abc import Sequence

Packed = bytes | bytearray

_HEADER_BYTES = 6
_END = 0xFF
_COUNT_UNKNOWN = 0xFFFF

# The least first byte of each kind of element. A byte below `_SHORT_TEXT` is an integer of seven bits.
_SHORT_TEXT = 0x80
_INTEGER_13_BITS = 0xC0
_TEXT = 0xE0
_LONG_TEXT = 0xF0
_INTEGER_64_BITS = 0xF4

# The flags of a stream entry. They take two bytes, with their trailing length.
_DELETED = 1
_SAME_FIELDS = 2

_UINT64_MAX = (1 << 64) - 1


# --- elements ------------------------------------------------------------------------------------------


def integer_at(packed: Packed, at: int) -> tuple[int, int]:
    """The number at a position, and where the next element begins."""
    data = packed
    return _integer(data, at), _following(data, at)


def text_at(packed: Packed, at: int) -> tuple[bytes, int]:
    """The element at a position as a string, and where the next one begins."""
    data = packed
    return _text(data, at), _following(data, at)


def elements(blob: bytes) -> list[bytes]:
    """Check and decode a whole listpack. Raises ValueError if it is damaged."""
    data = blob
    at = _HEADER_BYTES
    end = _checked_end(data, len(blob))
    found = []
    while at < end:
        following = _checked_following(data, at, end)
        found.append(_text(data, at))
        at = following
    _check_count(data, len(found))
    return found


def _checked_end(data: Packed, size: int) -> int:
    """Check the size in the header and the end marker, and return the marker's position."""
    if size <= _HEADER_BYTES or _unsigned(data, 0, 4) != size or data[size - 1] != _END:
        raise ValueError("the size or the end is wrong")
    return size - 1


def _checked_following(data: Packed, at: int, end: int) -> int:
    """Return where the next element begins, after checking this one's kind, size and trailing length."""
    size = 1 if data[at] < _SHORT_TEXT else 1 + (data[at] & 0x3F)
    if data[at] < _INTEGER_13_BITS and at + size < end and data[at + size] == size:
        return at + size + 1  # a small number or a short string, as most are
    if data[at] > _INTEGER_64_BITS:
        raise ValueError(f"unknown entry {data[at]:#x}")
    if at + _head_bytes(data[at]) > end or _size(data, at) > end - at:
        raise ValueError("an entry passes the end")
    size = _size(data, at)
    at += size
    width = _back_length_bytes(size)
    if width > 1 and (size + 1) >> 7 * width and data[at] == 0:
        width += 1  # Redis up to 8.2 pads a length that fills its bytes exactly with a leading zero
    if at + width > end or not _is_back_length(data, at, size, width):
        raise ValueError("an entry's two lengths differ")
    return at + width


def _check_count(data: Packed, found: int) -> None:
    count = _unsigned(data, 4, 2)
    if count != _COUNT_UNKNOWN and count != found:
        raise ValueError(f"holds {found} entries, not {count}")


def _unsigned(data: Packed, at: int, width: int) -> int:
    """Read up to seven bytes, the least significant first."""
    number = 0
    for index in range(at + width - 1, at - 1, -1):
        number = number << 8 | data[index]
    return number


def _head_bytes(first: int) -> int:
    """The size of an integer, or of what precedes the bytes of a string."""
    if first < _INTEGER_13_BITS:
        return 1
    if first < _LONG_TEXT:
        return 2
    if first == _LONG_TEXT:
        return 5
    return 9 if first == _INTEGER_64_BITS else first - _LONG_TEXT + 2


def _size(data: Packed, at: int) -> int:
    """The size of an element without its trailing length."""
    first = data[at]
    if _SHORT_TEXT <= first < _INTEGER_13_BITS:
        return 1 + (first & 0x3F)
    if _TEXT <= first < _LONG_TEXT:
        return 2 + ((first & 0x0F) << 8 | data[at + 1])
    return 5 + _unsigned(data, at + 1, 4) if first == _LONG_TEXT else _head_bytes(first)


def _back_length_bytes(size: int) -> int:
    """The width of the trailing length of an element of this size. Each byte holds seven bits."""
    width = 1
    while size >> 7 * width:
        width += 1
    return width


def _is_back_length(data: Packed, at: int, size: int, width: int) -> bool:
    """Whether the `width` bytes at `at` encode `size`. All but the first have their top bit set."""
    for index in range(at + width - 1, at, -1):
        if data[index] != size & 127 | 128:
            return False
        size >>= 7
    return data[at] == size


def _following(data: Packed, at: int) -> int:
    """Where the next element begins."""
    size = _size(data, at)
    return at + size + _back_length_bytes(size)


def _integer(data: Packed, at: int) -> int:
    """Decode an element that is an integer: of 7 bits, of 13 signed bits, or signed little-endian bytes."""
    first = data[at]
    if first < _SHORT_TEXT:
        return first
    if first < _TEXT:
        number = (first & 0x1F) << 8 | data[at + 1]
        return number - 8192 if number >= 4096 else number
    last = at + _head_bytes(first) - 1
    number = data[last] - 256 if data[last] >= 128 else data[last]
    for index in range(last - 1, at, -1):
        number = number * 256 + data[index]
    return number


def _is_text(first: int) -> bool:
    return _SHORT_TEXT <= first < _INTEGER_13_BITS or _TEXT <= first <= _LONG_TEXT


def _text(data: Packed, at: int) -> bytes:
    """Decode any element as a string. An integer gives its decimal digits."""
    first = data[at]
    if _is_text(first):
        text = data[at + _head_bytes(first) : at + _size(data, at)]
        return text if type(text) is bytes else bytes(text)
    return b"%d" % _integer(data, at)


# --- stream nodes --------------------------------------------------------------------------------------
# An entry is its flags, the two deltas of its id, and its strings. See `types/stream_node_loops.py`.


def id_at(packed: bytearray, offset: int, first_id: int) -> int:
    """The id of the entry at this offset, in a node that starts at `first_id`."""
    data = packed
    if _integer(data, offset + 2) == 0 and _integer(data, _following(data, offset + 2)) == 0:
        return first_id  # the usual first entry, without arithmetic on long integers
    return _id(data, offset, first_id >> 64, first_id & _UINT64_MAX)


def _id(data: Packed, offset: int, first_ms: int, first_sequence: int) -> int:
    high = _part(data, offset + 2, first_ms)
    return high << 64 | _part(data, _following(data, offset + 2), first_sequence)


def _part(data: Packed, at: int, base: int) -> int:
    """One half of an id: `base` plus the delta at this position, modulo 2^64."""
    return base + _integer(data, at) & _UINT64_MAX


def count_before(packed: bytearray, offsets: Sequence[int], first_id: int, entry_id: int) -> int:
    """How many of the entries at these offsets have a smaller id than `entry_id`, which is a valid one."""
    data = packed
    first_ms = first_id >> 64
    first_sequence = first_id & _UINT64_MAX
    wanted_ms = entry_id >> 64
    wanted_sequence = entry_id & _UINT64_MAX
    low = 0
    high = len(offsets)
    while low < high:
        middle = (low + high) >> 1
        at = offsets[middle] + 2
        ms = _part(data, at, first_ms)
        sequence = _part(data, _following(data, at), first_sequence)
        if ms < wanted_ms or (ms == wanted_ms and sequence < wanted_sequence):
            low = middle + 1
        else:
            high = middle
    return low


def entries_at(
    packed: bytearray, offsets: Sequence[int], first_id: int, fields: tuple[bytes, ...]
) -> list[tuple[int, list[bytes]]]:
    """The id and the alternating fields and values of the entry at each offset."""
    data = packed
    first_ms = first_id >> 64
    first_sequence = first_id & _UINT64_MAX
    found = []
    for offset in offsets:
        at = _following(data, _following(data, offset + 2))  # after the flags and the two deltas
        pairs = []
        if data[offset] & _SAME_FIELDS:
            for name in fields:
                pairs.append(name)
                pairs.append(_text(data, at))
                at = _following(data, at)
        else:  # the number of fields comes first
            for _ in range(2 * _integer(data, at)):
                at = _following(data, at)
                pairs.append(_text(data, at))
        found.append((_id(data, offset, first_ms, first_sequence), pairs))
    return found


class _Walk:
    """Steps through a listpack that may be damaged. Raises ValueError unless it is in the usual form."""

    def __init__(self, blob: bytes) -> None:
        self.data = blob
        self.at = _HEADER_BYTES
        self.end = _checked_end(self.data, len(blob))
        self.count = 0

    def skip(self) -> int:
        """Check and pass one element, and return its position."""
        at = self.at
        self.at = _checked_following(self.data, at, self.end)
        self.count += 1
        # Readers use `_following`, which assumes a minimal length. Only a long element can be padded.
        if self.at - at > 127 and self.at != _following(self.data, at):
            raise ValueError("a length is padded")
        return at

    def integer(self) -> int:
        at = self.skip()
        if _is_text(self.data[at]):
            raise ValueError("a number is a string")
        return _integer(self.data, at)

    def size(self) -> int:
        """Read an integer that counts elements, and so cannot exceed the size of the listpack."""
        number = self.integer()
        if not 0 <= number <= self.end:
            raise ValueError("a count is impossible")
        return number


def index_node(blob: bytes, first_id: int) -> tuple[list[bytes], int, list[int], int, int, int]:
    """Check the listpack of a stream node. Raises ValueError if it is damaged or unusual.

    Returns the node's fields, where its entries start, the offsets of the live ones from there, the number of
    deleted ones, the elements beyond what all entries would have with the node's fields, and the last id.
    """
    walk = _Walk(blob)
    live = walk.size()
    deleted = walk.size()
    width = walk.size()
    fields = [_text(walk.data, walk.skip()) for _ in range(width)]
    is_valid = walk.integer() == 0  # a zero ends the header
    first_ms = first_id >> 64
    first_sequence = first_id & _UINT64_MAX
    last_ms = first_ms
    last_sequence = first_sequence
    start = walk.at
    entries = 0
    more_elements = 0
    offsets = []
    while is_valid and walk.at < walk.end:
        offset = walk.at
        before = walk.count
        flags = walk.integer()
        ms = first_ms + walk.integer() & _UINT64_MAX
        sequence = first_sequence + walk.integer() & _UINT64_MAX
        texts = width if flags & _SAME_FIELDS else 2 * walk.size()
        for _ in range(texts):
            walk.skip()
        own_elements = walk.count - before
        is_later = ms > last_ms or (ms == last_ms and sequence > last_sequence)
        is_first = entries == 0 and ms == last_ms and sequence == last_sequence
        # The ids must rise, only the two known flags may be set, and an entry ends with its element count.
        is_valid = (is_later or is_first) and walk.data[offset] < 4 and walk.integer() == own_elements
        if not flags & _DELETED:
            offsets.append(offset - start)
        last_ms = ms
        last_sequence = sequence
        entries += 1
        more_elements += own_elements - 3 - width  # 3: the flags and the two deltas
    _check_count(walk.data, walk.count)
    if not is_valid or len(offsets) != live or entries != live + deleted:
        raise ValueError("the entries do not agree with each other")
    high = last_ms  # in the compiled module, this makes it a Python integer, which the shift cannot overflow
    return fields, start, offsets, deleted, more_elements, high << 64 | last_sequence
