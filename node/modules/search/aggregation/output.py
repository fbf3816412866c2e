"""Encodes a long reply in steps, and into parts that are sent without another copy."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any

from shoal.node.modules.search.aggregation.batches import are_texts_or_null
from shoal.plugin import Budget, Encodable, Reply, encode_reply

PART_BYTES = 64 << 10
"""A connection joins shorter parts."""
MAX_BYTES_AT_ONCE = 1 << 20
_ITEMS_AT_ONCE = 1024


class Output:
    """A sequence of encoded replies. The budget holds their size."""

    def __init__(self, protocol: int, budget: Budget, convert: Callable[[Any], Reply] | None = None) -> None:
        """Start an empty sequence. `convert` makes a reply of each value that is not an array or a map."""
        self.protocol = protocol
        self._budget = budget
        self._convert = convert
        self._parts: list[bytes] = []
        self._short = bytearray()
        """The latest data, until it is long enough for a part."""
        self.size = 0

    def add(self, data: bytes) -> None:
        """Append encoded data. Short pieces are joined, and a long one becomes a part without a copy."""
        self.size += len(data)
        self._budget.hold(len(data))
        if len(data) >= PART_BYTES:
            self._end_part()
            self._parts.append(data)
        else:
            self._short += data
            if len(self._short) >= PART_BYTES:
                self._end_part()

    def _end_part(self) -> None:
        if self._short:
            self._parts.append(bytes(self._short))
            self._short.clear()

    def take(self, head: bytes = b"") -> Encodable:
        """Return all that has been added, after `head`, and forget it."""
        if not self._parts:  # a reply of one part takes the quickest way to the client
            whole = head + self._short
            self._short.clear()
            return Encodable.of_parts([whole])
        self._end_part()
        parts = self._parts
        self._parts = []
        return Encodable.of_parts([head, *parts] if head else parts)

    def take_array(self, count: int) -> Encodable:
        """Like `take`, as a RESP array. `count` is the number of replies that were added."""
        return self.take(b"*%d\r\n" % count)

    def write(self, value: Any) -> Iterator[None]:
        """Add a reply of any size. It yields where the query may pause."""
        if isinstance(value, dict):
            self.add(b"%%%d\r\n" % len(value) if self.protocol == 3 else b"*%d\r\n" % (2 * len(value)))
            yield from self._write_items([item for pair in value.items() for item in pair])
        elif isinstance(value, list | tuple):
            self.add(b"*%d\r\n" % len(value))
            yield from self._write_items(value)
        elif isinstance(value, Encodable) and value.parts:
            for part in value.parts:
                self.add(part)
        else:
            self.add(data := encode_reply(self._convert(value) if self._convert else value, self.protocol))
            if self._budget.spend(4, len(data)):
                yield

    def _write_items(self, items: Sequence[Any]) -> Iterator[None]:
        """Add the items of an array or map. A short run of strings is encoded in one call."""
        for start in range(0, len(items), _ITEMS_AT_ONCE):
            some = items[start : start + _ITEMS_AT_ONCE]
            if are_texts_or_null(some) and sum(map(len, filter(None, some))) <= MAX_BYTES_AT_ONCE:
                self.add(data := encode_reply(some, self.protocol).partition(b"\n")[2])  # without its count
                self._budget.spend(len(some), len(data))
                yield
            else:
                for item in some:
                    yield from self.write(item)


def spliced(reply: Reply, protocol: int) -> Encodable:
    """Encode a whole reply at once. Long parts of it that are encoded already are reused without a copy."""
    output = Output(protocol, Budget())
    for _ in output.write(reply):
        pass
    return output.take()
