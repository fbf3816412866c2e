"""Copy a large value in chunks.

The copy grows under a temporary name, so the target's clients never see a part of it. That name expires
if the tool is killed.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cli.errors import ReplyError
from shoal.cli.network.client import Command
from shoal.cli.network.replies import Reply
from shoal.cli.transfer.router import Router
from shoal.cli.values.chunks import CHUNKED_TYPES, ORDERED_TYPES, ChunkReader

_STAGING_TTL_MS = 600_000


async def stage(reader: ChunkReader, target: Router, name: bytes) -> bool:
    """Write a value under a temporary name. Returns False if a chunk may be missing or repeated there."""
    await _call(target, name, [("UNLINK", name)])
    incarnation = target.incarnation_of(name)
    has_begun = False
    async for chunk in reader:
        commands: list[Command] = [
            ("EXISTS", name),
            (CHUNKED_TYPES[reader.type_name].append, name, *chunk.arguments),
            ("PEXPIRE", name, _STAGING_TTL_MS),
            *(("HPEXPIREAT", name, expiry, "FIELDS", 1, field) for field, expiry in chunk.field_expiries),
        ]
        existed, length, *_ = await _call(target, name, commands)
        if target.incarnation_of(name) != incarnation or (has_begun and not existed):
            return False
        if reader.type_name in ORDERED_TYPES and length != reader.position:
            return False
        has_begun = True
    return has_begun


async def _call(target: Router, key: bytes, commands: Sequence[Command]) -> list[Reply]:
    replies = (await target.call({key: commands}))[key]
    for reply in replies:
        if isinstance(reply, ReplyError):
            raise reply
    return replies
