"""Encodes propagated commands: arrays of bulk strings, with SELECT where the database changes.

Replicas and the AOF get the same bytes, rendered once. Only the leading SELECT differs between them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeAlias

from shoal.node.resp.writer import encode_command, encode_commands

NO_DATABASE = -1
"""No database is selected, so the next command needs a SELECT."""

PING = encode_command((b"PING",))
GETACK = encode_command((b"REPLCONF", b"GETACK", b"*"))
_MULTI = encode_command((b"MULTI",))
_EXEC = encode_command((b"EXEC",))


Operations: TypeAlias = Sequence[tuple[int, Sequence[bytes]]]
"""The writes of one command, each as (database, argv)."""


def render(operations: Operations) -> bytes:
    """Encode one command's writes, without a leading SELECT. Several become a transaction."""
    if len(operations) == 1:
        return encode_command(operations[0][1])
    parts, current = [_MULTI], operations[0][0]
    for database, argv in operations:
        if database != current:
            current = database
            parts.append(_select(database))
        parts.append(encode_command(argv))
    parts.append(_EXEC)
    return b"".join(parts)


def render_each(operations: Operations) -> bytes:
    """Like `render`, but for independent writes: without MULTI and EXEC."""
    commands, current = [], operations[0][0]
    for database, argv in operations:
        if database != current:
            current = database
            commands.append(_select_argv(database))
        commands.append(argv)
    return encode_commands(commands)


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
    return encode_command(_select_argv(database))


def _select_argv(database: int) -> Sequence[bytes]:
    return b"SELECT", b"%d" % database


def command_size(argv: Sequence[bytes]) -> int:
    """Return `len(encode_command(argv))` without encoding."""
    size = len(str(len(argv))) + 3
    for argument in argv:
        length = len(argument)
        size += length + (6 if length < 10 else 5 + len(str(length)))
    return size
