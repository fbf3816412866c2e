"""Encodes propagated commands: arrays of bulk strings, with SELECT where the database changes.

Replicas and the AOF get the same bytes, rendered once. Only the leading SELECT differs between them.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import TypeAlias

import hiredis

from shoal.node.resp.writer import encode_command

NO_DATABASE = -1
"""No database is selected, so the next command needs a SELECT."""

PING = encode_command((b"PING",))
GETACK = encode_command((b"REPLCONF", b"GETACK", b"*"))
MULTI = encode_command((b"MULTI",))
EXEC = encode_command((b"EXEC",))
NOT_WRITES = frozenset(b"PING SELECT MULTI EXEC REPLCONF PUBLISH SPUBLISH CLUSTER SCRIPT".split())
"""The commands of the replication stream and the AOF that change no data."""


Operations: TypeAlias = Sequence[tuple[int, bytes]]
"""The writes of one command, each with its database."""


def render(operations: Operations) -> bytes:
    """Join one command's writes, without a leading SELECT. Several become a transaction."""
    if len(operations) == 1:
        return operations[0][1]
    return render_each([(operations[0][0], MULTI), *operations, (operations[-1][0], EXEC)])


def render_each(operations: Operations) -> bytes:
    """Like `render`, but for independent writes: without MULTI and EXEC."""
    parts = []
    current = operations[0][0]
    for database, write in operations:
        if database != current:
            current = database
            parts.append(_select(database))
        parts.append(write)
    return b"".join(parts)


class DatabaseSelector:
    """Tracks the database that the replication stream or the AOF has selected."""

    __slots__ = ("database",)

    def __init__(self) -> None:
        self.database = NO_DATABASE

    def take(self, operations: Operations, rendered: bytes) -> bytes:
        """Prepend a SELECT to `rendered` if it needs one."""
        first = operations[0][0]
        if first != self.database:
            rendered = _select(first) + rendered
        self.database = operations[-1][0]
        return rendered


def _select(database: int) -> bytes:
    return encode_command((b"SELECT", b"%d" % database))


def command_size(argv: Sequence[bytes]) -> int:
    """Return `len(encode_command(argv))` without encoding."""
    size = len(str(len(argv))) + 3  # `*` and CRLF
    for argument in argv:
        length = len(argument)
        size += length + (6 if length < 10 else 5 + len(str(length)))  # `$`, the digits and two CRLFs
    return size


def find_writes(data: bytes, offset: int) -> list[int]:
    """Return the end offset of each write in whole commands of the stream, which follow `offset`."""
    reader = hiredis.Reader()
    reader.feed(data)
    ends = []
    with suppress(hiredis.ProtocolError):  # a replica has stopped at the same place
        while isinstance(argv := reader.gets(), list) and argv and all(type(word) is bytes for word in argv):
            offset += command_size(argv)
            if argv[0].upper() not in NOT_WRITES:
                ends.append(offset)
    return ends
