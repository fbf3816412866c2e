"""Read a stream in chunks, and turn it into the commands that rebuild it on Redis 6.2 or later.

XCLAIM restores a pending entry only while the stream has that entry, but an entry stays pending when it is
deleted. So the groups come first, and claim placeholders, which are trimmed before the real entries arrive.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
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
    """Rebuilds the stream `key` as `name`, with a function that runs pipelines. Replies are untyped here."""

    def __init__(
        self, link: KeyClient, key: bytes, name: bytes, write: Callable[[list[Command]], Awaitable[object]]
    ) -> None:
        self._link = link
        self._key = key
        self._name = name
        self._write = write

    async def copy(self) -> list[Command]:
        """Copy the stream, and return the commands for the counters, which Redis 6.2 lacks.

        Raises ReplyError, also for a stream that commands cannot rebuild.
        """
        try:
            return await self._copy()
        except (LookupError, TypeError, ValueError) as problem:
            raise ReplyError("something other than a stream") from problem

    async def _copy(self) -> list[Command]:
        name = self._name
        groups = [_fields(each) for each in await self._call("XINFO", "GROUPS", self._key)]
        info = _fields(await self._call("XINFO", "STREAM", self._key))
        limits = {info.get(limit, _DEFAULT_PRODUCER_LIMIT) for limit in (b"idmp-duration", b"idmp-maxsize")}
        if info.get(b"iids-tracked") or limits != {_DEFAULT_PRODUCER_LIMIT}:
            raise ReplyError("no command reads a stream's idempotent producers")
        await self._write(
            [("XGROUP", "CREATE", name, "new", _NO_ID, "MKSTREAM"), ("XGROUP", "DESTROY", name, "new")]
        )
        for group in groups:
            await self._copy_group(group)
        last_id = info[b"last-generated-id"]
        length = await self._copy_entries(last_id)
        await self._write([("XSETID", name, last_id)])
        added = max(info.get(b"entries-added", 0), length)
        deleted = info.get(b"max-deleted-entry-id", _NO_ID)
        counters: list[Command] = [("XSETID", name, last_id, "ENTRIESADDED", added, "MAXDELETEDID", deleted)]
        for group in groups:
            if isinstance(read := group.get(b"entries-read"), int):
                position = (group[b"name"], group[b"last-delivered-id"])
                counters.append(("XGROUP", "SETID", name, *position, "ENTRIESREAD", read))
        return counters

    async def _copy_group(self, group: Fields) -> None:
        name = self._name
        group_name = group[b"name"]
        consumers = map(_fields, await self._call("XINFO", "CONSUMERS", self._key, group_name))
        await self._write([("XGROUP", "CREATE", name, group_name, group[b"last-delivered-id"])])
        await self._write(
            [("XGROUP", "CREATECONSUMER", name, group_name, each[b"name"]) for each in consumers]
        )
        start = b"-"
        while pending := await self._call("XPENDING", self._key, group_name, start, "+", _PENDING_AT_ONCE):
            commands: list[Command] = [("XADD", name, entry_id, "", "") for entry_id, *_ in pending]
            for entry_id, consumer, idle_ms, deliveries in pending:
                if idle_ms < 0:
                    raise ReplyError("no command restores a stream's released entries")
                options = ("IDLE", idle_ms, "RETRYCOUNT", deliveries, "FORCE", "JUSTID")
                commands.append(("XCLAIM", name, group_name, consumer, 0, entry_id, *options))
            await self._write([*commands, ("XTRIM", name, "MAXLEN", 0), ("XSETID", name, _NO_ID)])
            if len(pending) < _PENDING_AT_ONCE:
                return
            start = b"(" + pending[-1][0]

    async def _copy_entries(self, last_id: bytes) -> int:
        """Copy the entries up to an ID, and return their number."""
        start = b"-"
        count = 8
        length = 0
        while entries := await self._call("XRANGE", self._key, start, last_id, "COUNT", count):
            await self._write([("XADD", self._name, entry_id, *pairs) for entry_id, pairs in entries])
            length += len(entries)
            if entries[-1][0] == last_id:
                break
            start = b"(" + entries[-1][0]
            count = next_count(count, sum(len(word) for _, pairs in entries for word in pairs))
        return length

    async def _call(self, *command: Argument) -> Any:
        return await self._link.call(*command)


def _fields(reply: list[Any]) -> Fields:
    return dict(zip(reply[::2], reply[1::2], strict=True))
