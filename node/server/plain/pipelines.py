# cython: annotation_typing=False
"""The way of every forwarded command: into two queues, and out of both when its reply has come.

A link answers in the order of its requests, and a client needs the replies in the order of its own. Replies
are never decoded. `link.py` and `client.py` add all that is rare.

A compiled node builds this file with the C types in `native/`. It names a method by its class, because
otherwise each call would look for an override.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from shoal.node.server.plain import output
from shoal.node.server.state.session import Session

MAX_REQUESTS = 256
MAX_REQUEST_BYTES = 1024 * 1024
"""With that many requests or bytes under way, a client's next command waits."""
FIRST_WINDOW = 16
MAX_REPLY_BYTES = 32 * 1024 * 1024
"""A shared link is read even if a client is not. So one that gets large replies may have fewer requests."""

_LF, _MINUS, _ZERO, _NINE = b"\n-09"
_BULK, _VERBATIM, _ARRAY, _SET, _PUSH, _MAP, _ATTRIBUTES, _HANDED_BACK = b"$=*~>%|?"
_MAX_LENGTH = 1 << 48


class Framer:
    """Finds where replies end, however their bytes are cut into reads."""

    def __init__(self) -> None:
        self.missing = 0
        """How many values have yet to begin. Set it before the first byte."""
        self.is_handed_back = False
        self._kind = self._number = self._bulk_left = 0

    def find_end(self, data: bytes, at: int) -> int:
        """Read on from `at`. Returns the position after the last value, or -1 if it needs more bytes."""
        size = len(data)
        while at < size:
            if self._bulk_left:
                step = min(self._bulk_left, size - at)
                at += step
                self._bulk_left -= step
            else:
                byte = data[at]
                at += 1
                if not self._kind:
                    self._kind, self._number = byte, 0
                elif byte == _LF:
                    self._end_line()
                elif byte == _MINUS:
                    self._number = -1
                elif _ZERO <= byte <= _NINE and 0 <= self._number < _MAX_LENGTH:
                    self._number = 10 * self._number + byte - _ZERO
            if not (self.missing or self._bulk_left):
                return at
        return -1

    def _end_line(self) -> None:
        kind, self._kind = self._kind, 0
        self.missing -= 1
        if kind == _HANDED_BACK:
            self.missing, self.is_handed_back = 0, True
        elif self._number < 0:  # a null of RESP2
            pass
        elif kind == _BULK or kind == _VERBATIM:  # noqa: SIM109  (a tuple would not be compiled)
            self._bulk_left = self._number + 2
        elif kind == _ARRAY or kind == _SET or kind == _PUSH:  # noqa: SIM109
            self.missing += self._number
        elif kind == _MAP:
            self.missing += 2 * self._number
        elif kind == _ATTRIBUTES:  # they precede a value
            self.missing += 2 * self._number + 1


def split_values(data: bytes, at: int = 0) -> list[bytes]:
    """The whole values that follow each other from `at` on."""
    framer, values = Framer(), []
    while at < len(data):
        framer.missing = 1
        end = framer.find_end(data, at)
        assert end > 0
        values.append(data[at:end])
        at = end
    return values


class Request:
    """Commands that go to one primary together. Without a link and a reply, it waits to be sent."""

    __slots__ = (
        "client",
        "count",
        "data",
        "finish",
        "key_position",
        "link",
        "may_write",
        "operation",
        "reply",
        "sent_ms",
        "slot",
    )

    def __init__(self, data: bytes, slot: int, may_write: bool, count: int = 1) -> None:
        self.data, self.slot, self.may_write, self.count = data, slot, may_write, count
        self.client: ClientPipeline | None = None
        """None if nobody needs the reply."""
        self.operation: object = None
        """None if the reply is all that the client gets."""
        self.finish: Callable[[Request], bytes | None] | None = None
        """Makes the client's reply, if there is no operation. It returns None while parts are missing."""
        self.key_position = 0
        """If its commands are for several slots: where each has its first key. See `splitting.py`."""
        self.sent_ms: int | None = None
        """For a blocking command of the compiled loop, until something needs its operation."""
        self.link: LinkPipeline | None = None
        self.reply: bytes | None = None
        """The replies of all `count` commands."""


class ClientPipeline:
    """The requests of one client whose replies it has not got yet."""

    def __init__(self, session: Session) -> None:
        self.session = session
        self.requests: deque[Request] = deque()
        self._append, self._take_first = self.requests.append, self.requests.popleft
        self.request_bytes = 0
        self.window = FIRST_WINDOW
        """The most requests that it may have now."""
        self.in_flight = 0
        """How many of them a link has."""
        self.is_paused = False
        """Whether further commands wait until there is no request."""
        self.written: set[object] = set()
        """The incarnations in which it has written."""

        self.only_slot = -1
        """That of its requests, if they have no keys. No other command may overlap with them."""
        # For the compiled loop
        self.links: dict[object, LinkPipeline] | None = None
        """By primary. None if the client is in a state that only Python knows."""
        self.home_slot = -1
        """That of its database, if it is a whole one."""
        self.waiting_links: dict[object, LinkPipeline] | None = None
        """`links` for a blocking command."""

    def is_full(self) -> bool:
        return len(self.requests) >= self.window or self.request_bytes >= MAX_REQUEST_BYTES

    def add(self, request: Request) -> None:
        request.client = self
        self._append(request)
        self.request_bytes += len(request.data)

    def pass_replies(self) -> bool:
        """Send the replies that no earlier one holds back. Returns whether that has run Python code."""
        requests, has_called = self.requests, False
        while requests:
            request = requests[0]
            if request.reply is None:
                break
            self._take_first()
            self.request_bytes -= len(request.data)
            if request.operation is None:
                reply = request.reply if request.finish is None else request.finish(request)
                if reply is not None:
                    has_called |= output.send_bytes(self.session, reply)
            else:
                has_called = True
                self.part_answered(request)
        if not requests:
            self.only_slot = -1
        if self.is_paused and not self.in_flight:
            has_called = True
            self.fell_quiet()
        return has_called

    # `PlainClient` has these two. A compiled class cannot declare them abstract.

    def part_answered(self, request: Request) -> None:
        raise NotImplementedError

    def fell_quiet(self) -> None:
        raise NotImplementedError


class LinkPipeline:
    """The requests that one connection has to answer."""

    def __init__(self, session: Session, outgoing: list[Session]) -> None:
        self.session, self._outgoing = session, outgoing
        self.requests: deque[Request] = deque()
        self._append, self._take_first = self.requests.append, self.requests.popleft
        self.incarnation: object = None
        """Set once the other node has accepted the link. Until then, no request leaves."""
        self.was_used = True
        self._framer = Framer()
        self._pieces: list[bytes] = []
        """The start of a reply."""
        self._is_asked = False
        """Whether that is the reply to the first request."""

    def send(self, request: Request) -> None:
        request.link, self.was_used = self, True
        self._append(request)
        if request.client is not None:
            request.client.in_flight += 1
        if self.incarnation is not None:
            output.send_unchecked(self.session, self._outgoing, request.data)

    def write(self, data: bytes) -> None:
        output.send_unchecked(self.session, self._outgoing, data)

    def receive(self, data: bytes) -> bool:
        """Returns whether this has run Python code."""
        framer, pieces, at, has_called = self._framer, self._pieces, 0, False
        while at < len(data):
            if not pieces:
                self._is_asked = self.incarnation is not None and len(self.requests) > 0 and data[at] != _PUSH
                framer.missing = 1
                if self._is_asked:
                    request = self.requests[0]
                    framer.missing = request.count
            end = framer.find_end(data, at)
            if end < 0:
                pieces.append(data[at:])
                break
            reply, at = data[at:end], end
            if pieces:
                reply = b"".join([*pieces, reply])
                pieces.clear()
            if self._is_asked and not framer.is_handed_back and self.requests:
                has_called |= self._answer(self._take_first(), reply)
            else:
                has_called, is_handed_back, framer.is_handed_back = True, framer.is_handed_back, False
                self.received_other(reply, is_handed_back)
        return has_called

    def _answer(self, request: Request, reply: bytes) -> bool:
        client, request.reply = request.client, reply
        if client is None:
            return False
        client.in_flight -= 1
        client.window = min(client.window + 1, MAX_REQUESTS)
        if client.window * len(reply) > MAX_REPLY_BYTES:
            client.window = max(MAX_REPLY_BYTES // len(reply), 1)
        if request.may_write:
            client.written.add(self.incarnation)
        return ClientPipeline.pass_replies(client)

    def received_other(self, data: bytes, is_handed_back: bool) -> None:
        """`Link` has this. A compiled class cannot declare it abstract."""
        raise NotImplementedError
