"""The source of `shoal import` or `shoal restore`: list its keys, and delete those that were copied.

A client may change a key between its copy and its deletion. So a key gets a fingerprint of its value and its
expiry before the copy, and a script deletes it only if that is still the same.

The fingerprint of a hash or a set can also change without a write: DUMP lists them in the order of their
table, and each read of Redis moves a table that is growing. Such keys are compared with their copies instead.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterable, Mapping, Sequence

from shoal.cli.errors import CliError, ReplyError
from shoal.cli.migration.value_comparison import compare_values
from shoal.cli.network.client import CALL_TIMEOUT, Client
from shoal.cli.topology.discovery import expect_list
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.slots import key_slot

_SCAN_COUNT = 1000
_DIGEST_LENGTH = 40
_TRANSACTIONS = 4
_TAKE_FINGERPRINTS = """
local prints = {}
for index, key in ipairs(KEYS) do
    local expiry = redis.pcall('PEXPIRETIME', key)
    if type(expiry) ~= 'number' then expiry = math.min(redis.call('PTTL', key), 0) end
    prints[index] = redis.sha1hex(redis.call('DUMP', key) or '') .. expiry
end
"""
"""Before Redis 7.0, it can only tell whether a key expires."""
_DELETE_UNCHANGED = """
local unordered = {}
for index, key in ipairs(KEYS) do
    if prints[index] == ARGV[index] then
        redis.call('DEL', key)
    else
        local kind = redis.pcall('TYPE', key).ok
        if kind == 'hash' or kind == 'set' then table.insert(unordered, key) end
    end
end
return unordered
"""


class Scan:
    """One full SCAN, which finds every key that exists throughout. It may return a key in two steps."""

    def __init__(self, source: Client) -> None:
        self._source = source
        self._cursor: bytes | None = None

    def __aiter__(self) -> Scan:
        return self

    async def __anext__(self) -> list[bytes]:
        if self._cursor == b"0":
            raise StopAsyncIteration
        match await self._source.call("SCAN", self._cursor or b"0", "COUNT", _SCAN_COUNT):
            case [bytes() as cursor, list() as keys]:
                self._cursor = cursor
                return list(dict.fromkeys(key for key in keys if isinstance(key, bytes)))
            case reply:
                raise CliError(f"{self._source.address} answers SCAN with something else: {reply!r:.100}")


def by_owner(
    keys: Iterable[bytes], owners: Mapping[int, Sequence[str]], slots: int = ALL_SLOTS
) -> dict[str, list[bytes]]:
    """Group the keys of a slot set by the primary that owns their slot."""
    groups: dict[str, list[bytes]] = {}
    for key in keys:
        if slots >> (slot := key_slot(key)) & 1:
            groups.setdefault(owners[slot][0], []).append(key)
    return groups


async def take_fingerprints(source: Client, keys: Sequence[bytes], timeout: float) -> list[bytes]:
    reply = await source.call("EVAL", _TAKE_FINGERPRINTS + "return prints", len(keys), *keys, timeout=timeout)
    prints = [each for each in expect_list(reply, "reading keys") if isinstance(each, bytes)]
    if len(prints) != len(keys):
        raise CliError(f"{source.address} answers EVAL with something else: {reply!r:.100}")
    return prints


async def delete_unchanged(source: Client, prints: Mapping[bytes, bytes], timeout: float) -> list[bytes]:
    """Return the hashes and sets that stay.

    All keys are compared before the first is deleted, which may change a time series that it feeds.
    """
    if not prints:
        return []
    script = _TAKE_FINGERPRINTS + _DELETE_UNCHANGED
    reply = await source.call("EVAL", script, len(prints), *prints, *prints.values(), timeout=timeout)
    return [key for key in expect_list(reply, "deleting keys") if isinstance(key, bytes)]


async def delete_equal(source: Client, target: Client, prints: Mapping[bytes, bytes], timeout: float) -> None:
    """Delete the keys that have the target's value, and the expiry of their fingerprint."""
    keys = list(prints)
    for _ in range(_TRANSACTIONS):
        if not keys:
            return
        await source.call("WATCH", *keys)
        now = dict(zip(keys, await take_fingerprints(source, keys, timeout), strict=True))
        timely = [key for key in keys if now[key][_DIGEST_LENGTH:] == prints[key][_DIGEST_LENGTH:]]
        equal = [key for key, is_equal in (await compare_values(source, target, timely)).items() if is_equal]
        await source.call("MULTI")  # alone, because without it the deletions would be unconditional
        *_, outcome = await source.call_many([*(("DEL", key) for key in equal), ("EXEC",)], timeout=timeout)
        if outcome is not None:
            return
        keys = equal  # a write to any watched key has stopped the transaction


async def can_delete(source: Client) -> bool:
    """Whether the source runs both scripts. They are tried on a key that does not exist."""
    key = b"shoal-import-" + secrets.token_hex().encode()
    try:
        (fingerprint,) = await take_fingerprints(source, [key], CALL_TIMEOUT)
        await delete_unchanged(source, {key: fingerprint}, CALL_TIMEOUT)
    except ReplyError:
        return False
    return True
