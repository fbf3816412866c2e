"""Read a stream in chunks, and turn it into the commands that rebuild it on Redis 6.2 or later.

XCLAIM restores a pending entry only while the stream has that entry, but an entry stays pending when it is
deleted. So the groups come first, and claim placeholders, which are trimmed before the real entries arrive.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

from shoal.cli.errors import ReplyError
from shoal.cli.network.asking import KeyClient
from shoal.cli.network.client import Argument, Command
from shoal.cli.values.chunks import next_count

_PENDING_AT_ONCE = 500
_NO_ID = b"0-0"
_DEFAULT_PRODUCER_LIMIT = 100

Fields = dict[bytes, Any]


class StreamCommands:
    """The commands that rebuild the stream `key` as `name`. Replies are untyped here."""

    def __init__(self, link: KeyClient, key: bytes, name: bytes) -> None:
        self._link = link
        self._key = key
        self._name = name
        self.counters: list[Command] = []
        """The commands to run after `content`, for what Redis 6.2 does not count."""

    async def content(self) -> AsyncIterator[list[Command]]:
        """Yield pipelines. Raises ReplyError, also for a stream that commands cannot rebuild."""
        try:
            async for commands in self._content():
                yield commands
        except (LookupError, TypeError, ValueError) as problem:
            raise ReplyError("something other than a stream") from problem

    async def _content(self) -> AsyncIterator[list[Command]]:
        name = self._name
        groups = [_fields(each) for each in await self._call("XINFO", "GROUPS", self._key)]
        info = _fields(await self._call("XINFO", "STREAM", self._key))
        limits = {info.get(limit, _DEFAULT_PRODUCER_LIMIT) for limit in (b"idmp-duration", b"idmp-maxsize")}
        if info.get(b"iids-tracked") or limits != {_DEFAULT_PRODUCER_LIMIT}:
            raise ReplyError("no command reads a stream's idempotent producers")
        yield [("XGROUP", "CREATE", name, "new", _NO_ID, "MKSTREAM"), ("XGROUP", "DESTROY", name, "new")]
        for group in groups:
            async for commands in self._group(group):
                yield commands
        last_id = info[b"last-generated-id"]
        length = 0
        async for entries in self._entries(last_id):
            length += len(entries)
            yield [("XADD", name, entry_id, *pairs) for entry_id, pairs in entries]
        yield [("XSETID", name, last_id)]
        added = max(info.get(b"entries-added", 0), length)
        deleted = info.get(b"max-deleted-entry-id", _NO_ID)
        self.counters = [("XSETID", name, last_id, "ENTRIESADDED", added, "MAXDELETEDID", deleted)]
        for group in groups:
            if isinstance(read := group.get(b"entries-read"), int):
                position = (group[b"name"], group[b"last-delivered-id"])
                self.counters.append(("XGROUP", "SETID", name, *position, "ENTRIESREAD", read))

    async def _group(self, group: Fields) -> AsyncIterator[list[Command]]:
        name = self._name
        group_name = group[b"name"]
        consumers = map(_fields, await self._call("XINFO", "CONSUMERS", self._key, group_name))
        yield [
            ("XGROUP", "CREATE", name, group_name, group[b"last-delivered-id"]),
            *(("XGROUP", "CREATECONSUMER", name, group_name, each[b"name"]) for each in consumers),
        ]
        start = b"-"
        while pending := await self._call("XPENDING", self._key, group_name, start, "+", _PENDING_AT_ONCE):
            commands: list[Command] = [("XADD", name, entry_id, "", "") for entry_id, *_ in pending]
            for entry_id, consumer, idle_ms, deliveries in pending:
                if idle_ms < 0:
                    raise ReplyError("no command restores a stream's released entries")
                options = ("IDLE", idle_ms, "RETRYCOUNT", deliveries, "FORCE", "JUSTID")
                commands.append(("XCLAIM", name, group_name, consumer, 0, entry_id, *options))
            yield [*commands, ("XTRIM", name, "MAXLEN", 0), ("XSETID", name, _NO_ID)]
            if len(pending) < _PENDING_AT_ONCE:
                return
            start = b"(" + pending[-1][0]

    async def _entries(self, last_id: bytes) -> AsyncIterator[list[Any]]:
        start = b"-"
        count = 8
        while entries := await self._call("XRANGE", self._key, start, last_id, "COUNT", count):
            yield entries
            if entries[-1][0] == last_id:
                return
            start = b"(" + entries[-1][0]
            count = next_count(count, sum(len(word) for _, pairs in entries for word in pairs))

    async def _call(self, *command: Argument) -> Any:
        return await self._link.call(*command)


def _fields(reply: list[Any]) -> Fields:
    return dict(zip(reply[::2], reply[1::2], strict=True))
