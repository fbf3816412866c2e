"""Runs the steps of ARGREP and AROP, and collects long replies.

The steps of a read are a generator that yields where other clients may run, and returns the reply.
"""

from __future__ import annotations

from typing import cast

from shoal.node.commands.budget import Budget
from shoal.node.commands.call import Call, Steps
from shoal.node.resp.replies import Encodable, Reply
from shoal.node.resp.writer import encode_reply

MAX_ATOMIC_NS = 2_000_000_000
_TOO_SLOW = "ERR the command takes too long without a pause: use a smaller range"
_ROWS_AT_ONCE = 1024
_BYTES_AT_ONCE = 1 << 20


class Rows:
    """An array that is encoded as it grows. Otherwise the last step would encode and free all rows."""

    def __init__(self, protocol: int) -> None:
        self._protocol = protocol
        self.count = 0
        self._parts: list[bytes] = []
        """The rows that are encoded."""
        self._latest: list[Reply] = []
        self._size = 0
        """The rows that are not yet encoded, and an upper bound on the bytes in their values."""

    def extend(self, rows: list[Reply], size: int) -> None:
        """Append rows whose values have at most `size` bytes in all. Once enough wait, they are encoded."""
        self._size += size
        self._latest += rows
        self.count += len(rows)
        if len(self._latest) >= _ROWS_AT_ONCE or self._size >= _BYTES_AT_ONCE:
            self._encode()

    def _encode(self) -> None:
        self._parts.append(encode_reply(self._latest, self._protocol).partition(b"\n")[2])  # without a count
        self._latest = []
        self._size = 0

    def reply(self) -> Reply:
        if not self._parts:
            return self._latest
        if self._latest:
            self._encode()
        return Encodable.of_parts([b"*%d\r\n" % self.count, *self._parts])


def run_read(call: Call, steps: Steps) -> Reply:
    """Run the first step of a read now, and schedule any others. Most reads end in their first step."""
    try:
        next(steps)
    except StopIteration as end:
        return cast(Reply, end.value)
    return call.run_in_steps(_limited(call, steps))


def _limited(call: Call, steps: Steps) -> Steps:
    """Run the steps, and fail if they take more than `MAX_ATOMIC_NS` within one turn of the event loop.

    The time starts again in each turn. So it runs out only for a read that cannot pause, as in a script.
    """
    budget = Budget()
    turn_ms = None
    while True:
        if turn_ms != call.steady_ms:
            turn_ms = call.steady_ms
            budget.limit_time(call, MAX_ATOMIC_NS, _TOO_SLOW)
        budget.check()
        try:
            next(steps)
        except StopIteration as end:
            return cast(Reply, end.value)
        yield
