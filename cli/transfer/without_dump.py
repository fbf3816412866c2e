"""Build DUMP payloads from what the types' own commands return, for a server that refuses DUMP."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from shoal.cli.errors import ReplyError
from shoal.cli.network.asking import KeyClient
from shoal.cli.network.client import Command
from shoal.cli.network.replies import Reply, SkippedReply
from shoal.cli.transfer.router import Column, Router
from shoal.cli.values.chunks import CHUNKED_TYPES, has_expiring_member, member_expiries_command
from shoal.cli.values.whole_values import reader_for
from shoal.support.error_texts import KnownError


async def read_as_payloads(side: Router, keys: Sequence[bytes], max_bytes: float) -> Column:
    """Return what DUMP would, for the strings and the collections among some keys.

    A key is left out unless one reply has all of its value. So a hash or a set is if a part of it expires.
    """
    from shoal.cli.transfer.conversion import payload_of  # it loads slowly

    (replies,) = await side.call_each(keys, b"TYPE")
    types = {key: name for key, name in replies.items() if isinstance(name, bytes) and name in CHUNKED_TYPES}
    (values,) = await side.call_columns(
        list(types),
        lambda _, some: [reader_for(types[key]).command(key) for key in some],
        max_bytes=max_bytes,
    )
    payloads: Column = {key: value for key, value in values.items() if isinstance(value, SkippedReply)}
    words = {key: found for key, value in values.items() if (found := _strings_in(value))}
    hashes: dict[bytes, list[Command]] = {
        key: [("HPEXPIRETIME", key, "FIELDS", len(found) // 2, *found[::2])]
        for key, found in words.items()
        if types[key] == b"hash"
    }
    for key, (expiries,) in (await side.call(hashes)).items():
        if not _has_no_expiry(expiries):
            del words[key]
    sets = {
        key: [member_expiries_command(key, found)] for key, found in words.items() if types[key] == b"set"
    }
    for key, (expiries,) in (await side.call(sets)).items():
        if has_expiring_member(expiries):
            del words[key]
    for key, found in words.items():
        with suppress(ValueError):
            payloads[key] = payload_of(types[key], found)
    return payloads


async def read_string_as_payload(link: KeyClient, key: bytes) -> Reply:
    """Return what DUMP would for a string. For another type, the result is an error."""
    from shoal.cli.transfer.conversion import payload_of

    (reply,) = await link.call_many([("GET", key)])
    return payload_of(b"string", [reply]) if isinstance(reply, bytes) else reply


def _strings_in(reply: Reply) -> list[bytes]:
    """Return a string or an array of strings as a list. It is empty for any other reply."""
    items = reply if isinstance(reply, list) else [reply]
    strings = [item for item in items if isinstance(item, bytes)]
    return strings if len(strings) == len(items) else []


def _has_no_expiry(reply: Reply) -> bool:
    if isinstance(reply, ReplyError):
        return KnownError.UNKNOWN_COMMAND.matches(reply)
    return isinstance(reply, list) and reply.count(-1) == len(reply)
