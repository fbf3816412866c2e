# cython: annotation_typing=False
"""Finds the boundaries of values in JSON text, without decoding them.

Except for `survey`, the text is canonical: valid, and without spaces. See `text.py`.
"""

from array import array
from typing import Any

from shoal.node.modules import array_casts

QUOTE, BACKSLASH, COMMA, COLON, MINUS, DOT, ZERO, NINE, LOWER_E, UPPER_E = b'"\\,:-.09eE'
LOWER_U = ord("u")
OPEN_ARRAY, CLOSE_ARRAY, OPEN_OBJECT, CLOSE_OBJECT = b"[]{}"
SAFE_DIGITS = 18
"""An integer with no more digits fits in 64 bits."""
COMMON = {text: text for text in (b"true", b"false", b"null", *map(b"%d".__mod__, range(1000)))}
"""Members share these values, as they do in Redis."""


def closing_quote(data: bytes, at: int, stop: int) -> int:
    """Return where the string around `at` ends, or a position from `stop` on."""
    while True:
        while at < stop and data[at] not in (QUOTE, BACKSLASH):
            at += 1
        if at >= stop or data[at] == QUOTE:
            return at
        at += 2


def value_end(text: bytes, start: int, limit: int) -> int:
    """Return where the value or name at `start` ends, or -1 if it is not shorter than `limit`."""
    data, stop = text, min(len(text), start + limit)
    at, depth = max(start, 0), 0
    while at < stop:
        byte = data[at]
        if byte == QUOTE:
            at = closing_quote(data, at + 1, stop)
        elif byte in (OPEN_ARRAY, OPEN_OBJECT):
            depth += 1
        elif byte in (CLOSE_ARRAY, CLOSE_OBJECT):
            if depth == 0:
                return at
            depth -= 1
        elif depth == 0 and byte in (COMMA, COLON):
            return at
        at += 1
    return stop if stop - start < limit else -1


def next_value(text: bytes, start: int) -> int:
    """Return the position after the value at `start` and its delimiter."""
    return value_end(text, start, len(text) + 1) + 1


def piece(text: bytes, start: int, stop: int) -> bytes:
    """`text[start:stop]`. In C, a pointer is cut without the objects for a slice and its ends."""
    data = text
    return data[start:stop] if 0 <= start <= stop <= len(text) else text[start:stop]


def child_start(text: bytes, start: int, step: Any) -> int:
    """Return where a child of the value at `start` begins, or -1. `step` is a quoted name or an index."""
    at = start + 1
    if type(step) is bytes:
        name = step
        if text[start] != OPEN_OBJECT:
            return -1
        while text[at - 1] != CLOSE_OBJECT and text[at] == QUOTE:
            if text.startswith(name, at):
                return at + len(name) + 1
            at = next_value(text, next_value(text, at))
        return -1
    if text[start] != OPEN_ARRAY or text[at] == CLOSE_ARRAY or step >= len(text):
        return -1
    for _ in range(step):
        at = next_value(text, at)
        if text[at - 1] != COMMA:
            return -1
    return at


def route_start(text: bytes, skipped: int, route: tuple[bytes | int, ...], first: int) -> int:
    """Skip some values, and follow `route[first:]` from the next. Return where it leads, or -1."""
    start = skip(text, skipped)
    for at in range(first, len(route)):
        start = child_start(text, start, route[at])
        if start < 0:
            break
    return start


def part(text: bytes, skipped: int, route: tuple[bytes | int, ...], first: int) -> bytes | None:
    """Return the value at `route_start`."""
    start = route_start(text, skipped, route, first)
    return None if start < 0 else piece(text, start, next_value(text, start) - 1)


def with_part(
    text: bytes, skipped: int, route: tuple[bytes | int, ...], first: int, value: bytes
) -> bytes | None:
    """Return the text with another value at `route_start`, or None if it has none there."""
    start = route_start(text, skipped, route, first)
    if start < 0:
        return None
    return b"".join((piece(text, 0, start), value, piece(text, next_value(text, start) - 1, len(text))))


def split(text: bytes, start: int, stop: int) -> list[bytes]:
    """Return the values between two positions. Names count as values."""
    values = []
    while start < stop:
        end = next_value(text, start)
        values.append(piece(text, start, end - 1))
        start = end
    return values


def count_values(text: bytes, start: int, stop: int) -> int:
    """Return how many values `split` would."""
    count = 0
    while start < stop:
        start, count = next_value(text, start), count + 1
    return count


def spliced(run: bytes, start: int, stop: int, added: bytes) -> bytes:
    """Replace a range of values that have commas between them. `added` has any number of values."""
    begin = end = skip(run, start)
    for _ in range(stop - start):
        end = next_value(run, end)
    return b",".join([text for text in (run[: max(begin - 1, 0)], added, run[end:]) if text])


def without_member(text: bytes, name: bytes) -> bytes:
    """Remove a member that an object has. As in Redis, the last one takes its place."""
    value = child_start(text, 0, name)
    start, end = value - len(name) - 1, next_value(text, value)
    if end == len(text):
        return text[: max(start - 1, 1)] + b"}"
    last = after = end
    while after < len(text):
        last, after = after, next_value(text, next_value(text, after))
    return b"".join((text[:start], text[last:-1], text[end - 1 : last - 1], b"}"))


def follow_each(nodes: list[Any], route: tuple[bytes | int, ...], follow: Any) -> list[Any]:
    """Return the `part` of each text. For a node that is no text, ask `follow`."""
    return [part(node, 0, route, 0) if type(node) is bytes else follow(node, route) for node in nodes]


def text_bytes(nodes: Any) -> int:
    """Return the total length of the nodes that are texts."""
    total = 0
    for node in nodes:
        if type(node) is bytes:
            total += len(node)
    return total


def short_bytes(nodes: Any, limit: int) -> int:
    """Like `text_bytes`, but only for the texts up to a length."""
    total = 0
    for node in nodes:
        if type(node) is bytes and len(node) <= limit:
            total += len(node)
    return total


def joined(nodes: Any) -> bytes:
    """Return the texts of some nodes, with commas between them."""
    return b",".join([node if type(node) is bytes else bytes(node) for node in nodes])


def object_text(members: dict[bytes, Any]) -> bytes:
    parts = [b"{"]
    for name, node in members.items():
        parts += (name, b":", node if type(node) is bytes else bytes(node), b",")
    if members:
        parts.pop()
    parts.append(b"}")
    return b"".join(parts)


def descend(text: bytes, name: bytes, route: tuple[Any, ...], nodes: list[Any], routes: Any) -> None:
    """Append a value and all within it, parents first. With a `name`, only the objects with that member."""
    if text[0] not in (OPEN_ARRAY, OPEN_OBJECT):
        if not name:  # a long string is not read
            nodes.append(text)
            if routes is not None:
                routes.append(route)
    elif has_name(text, name):
        _descend_from(text, 0, name, list(route), nodes, routes)


def _descend_from(
    text: bytes, start: int, name: bytes, route: list[Any], nodes: list[Any], routes: Any
) -> int:
    """`descend` into the value at `start`, and return its end. Each byte is scanned once, however deep."""
    place = len(nodes)
    is_wanted = not name
    is_object = text[start] == OPEN_OBJECT
    if not is_object and text[start] != OPEN_ARRAY:
        end = next_value(text, start) - 1
    elif text[start + 1] in (CLOSE_ARRAY, CLOSE_OBJECT):
        end = start + 2
    else:
        end = start + 1
        index = 0
        while index == 0 or text[end - 1] == COMMA:
            child = next_value(text, end) if is_object else end
            is_wanted = is_wanted or (is_object and text.startswith(name, end))
            if routes is not None:
                route.append(piece(text, end, child - 1) if is_object else index)
            end = _descend_from(text, child, name, route, nodes, routes) + 1
            if routes is not None:
                route.pop()
            index += 1
    if is_wanted:
        nodes.insert(place, piece(text, start, end))
        if routes is not None:
            routes.insert(place, tuple(route))
    return end


def has_name(text: bytes, name: bytes) -> bool:
    """Whether a text contains a quoted name. JSON is full of quotes, so look for its first letter first."""
    return not name or (name[1] in text and text.find(name) >= 0)


def may_have_name(nodes: list[Any], name: bytes, limit: int) -> list[bool]:
    """`has_name` for each text up to a length. True for all other nodes."""
    return [type(node) is not bytes or len(node) > limit or has_name(node, name) for node in nodes]


def add_children(nodes: list[Any], start: int, found: list[Any], limit: int) -> tuple[int, int]:
    """Append the children of the texts from a position on, until a branch comes or `limit` are found.

    Returns the next position, and the number of containers that were read.
    """
    containers = 0
    while start < len(nodes) and len(found) < limit and type(nodes[start]) is bytes:
        text = nodes[start]
        start += 1
        if text[0] not in (OPEN_ARRAY, OPEN_OBJECT):
            continue
        containers += 1
        end = 1
        while end < len(text) - 1:
            child = next_value(text, end) if text[0] == OPEN_OBJECT else end
            end = next_value(text, child)
            found.append(piece(text, child, end - 1))
    return start, containers


def shift(numbers: "array[int]", start: int, amount: int) -> None:
    """Add to the 64-bit numbers from a position on."""
    view = array_casts.integers(numbers)
    for at in range(max(start, 0), len(numbers)):
        view[at] += amount


def string_length(text: bytes) -> int:
    """Return the number of bytes in a string. Only control characters have an escape with `u`."""
    data, stop = text, len(text) - 1
    at, length = 1, 0
    if b"\\" not in text:
        return stop - 1
    while at < stop:
        at += 1 if data[at] != BACKSLASH else 6 if data[at + 1] == LOWER_U else 2
        length += 1
    return length


def lay_out(text: bytes, indent: bytes, newline: bytes, space: bytes, into: bytearray) -> int:
    """Return the size of a text with JSON.GET's spacing. Write it too, if `into` has exactly that size."""
    data, stop, out = text, len(text), into
    at = size = depth = 0
    writes = len(into) > 0
    while at < stop:
        byte, end, breaks = data[at], at + 1, False
        if byte == QUOTE:
            end = min(closing_quote(data, end, stop) + 1, stop)
        elif byte in (OPEN_ARRAY, OPEN_OBJECT):
            breaks = data[end] not in (CLOSE_ARRAY, CLOSE_OBJECT)
            depth, end = depth + breaks, min(end + (not breaks), stop)
        elif byte in (CLOSE_ARRAY, CLOSE_OBJECT):
            depth -= 1
            size = _repeat(out, _repeat(out, size, newline, 1, writes), indent, depth, writes)
        if writes:
            for each in range(end - at):
                out[size + each] = data[at + each]
        size, at = size + end - at, end
        if breaks or byte == COMMA:
            size = _repeat(out, _repeat(out, size, newline, 1, writes), indent, depth, writes)
        elif byte == COLON:
            size = _repeat(out, size, space, 1, writes)
    return size


def _repeat(out: bytearray, at: int, text: bytes, times: int, writes: bool) -> int:
    data, size = text, len(text)
    if writes and size:
        for time in range(times):
            for each in range(size):
                out[at + time * size + each] = data[each]
    return at + times * size


def skip(text: bytes, count: int) -> int:
    """Return the position after this many values and their commas."""
    at = 0
    for _ in range(count):
        at = next_value(text, at)
    return at


def take_run(text: bytes, start: int, limit: int) -> tuple[int, int]:
    """Return the end and the number of the elements from `start` that are together shorter than `limit`."""
    at, count = start, 0
    while count == 0 or text[at - 1] == COMMA:
        end = value_end(text, at, start + limit - at)
        if end < 0:
            break
        at, count = end + 1, count + 1
    return at - 1, count


def take_members(text: bytes, start: int, limit: int, members: dict[bytes, Any]) -> int:
    """Add the members from `start` to a dict. Stop at the closing brace, or at the name of a long value."""
    while True:
        value_start = next_value(text, start)
        end = value_end(text, value_start, limit)
        if end < 0:
            return start
        value = piece(text, value_start, end)
        members[piece(text, start, value_start - 1)] = COMMON.get(value, value) if len(value) <= 5 else value
        if text[end] != COMMA:
            return end
        start = end + 1


def is_common(text: bytes) -> bool:
    """Whether a text is one of the short values that are known to be canonical."""
    return len(text) <= 5 and text in COMMON


def survey(text: bytes) -> tuple[int, bool]:
    """Return the nesting depth of any text, and whether it has -0 or an integer that may exceed 64 bits."""
    data, stop = text, len(text)
    at = depth = deepest = 0
    is_odd = False
    while at < stop:
        byte = data[at]
        at += 1
        if byte == QUOTE:
            at = closing_quote(data, at, stop) + 1
        elif byte in (OPEN_ARRAY, OPEN_OBJECT):
            depth += 1
            deepest = max(deepest, depth)
        elif byte in (CLOSE_ARRAY, CLOSE_OBJECT):
            depth -= 1
        elif ZERO <= byte <= NINE:
            first = at - 1
            while at < stop and ZERO <= data[at] <= NINE:
                at += 1
            before = data[first - 1] if first else COMMA
            if before != DOT and (at == stop or data[at] not in (DOT, LOWER_E, UPPER_E)):
                is_zero = byte == ZERO and at - first == 1
                is_odd = is_odd or at - first > SAFE_DIGITS or (is_zero and before == MINUS)
    return deepest, is_odd
