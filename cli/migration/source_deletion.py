"""Delete copied keys from the source of an import, unless they have changed since the copy.

The comparison and the deletion are atomic. A script is the first choice, because it decides for each key,
and works on a full server. WATCH serves for sources without scripts, and for values that are read in chunks.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cli.console.output import text_of
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.migration.fingerprints import FOOTER_BYTES, payload_digest
from shoal.cli.migration.journal import Entry
from shoal.cli.migration.source_keys import Source
from shoal.cli.network.client import Argument
from shoal.cli.network.replies import Reply
from shoal.cli.topology.discovery import expect_list

_WATCHED_KEYS = 128
"""The time of WATCH grows with the square of this."""
# All keys are compared before the first is deleted, which may change a time series that it feeds.
_DELETE_UNCHANGED = f"""
local expiry_command, base, tolerance = ARGV[1], tonumber(ARGV[2]), tonumber(ARGV[3])
local unchanged, changed = {{}}, {{}}
for index, key in ipairs(KEYS) do
    local payload = redis.call('DUMP', key)
    if payload then
        local expiry = redis.call(expiry_command, key)
        expiry = expiry < 0 and 0 or base + expiry
        local is_same = redis.sha1hex(string.sub(payload, 1, -{FOOTER_BYTES + 1})) == ARGV[2 * index + 2]
            and math.abs(expiry - tonumber(ARGV[2 * index + 3])) <= tolerance
        table.insert(is_same and unchanged or changed, key)
    else
        table.insert(changed, key)
    end
end
for _, key in ipairs(unchanged) do
    if type(redis.pcall('UNLINK', key)) ~= 'number' then redis.call('DEL', key) end
end
return changed
"""


async def delete_unchanged(source: Source, entries: Sequence[Entry]) -> list[Entry]:
    """Delete one batch, and return the entries of the keys that have changed or are gone.

    Raises ReplyError if the source allows no safe way to delete.
    """
    if not any(entry.source.is_chunked for entry in entries):
        try:
            return await _delete_by_script(source, entries)
        except ReplyError:
            pass
    changed: list[Entry] = []
    for start in range(0, len(entries), _WATCHED_KEYS):
        changed += await _delete_watched(source, entries[start : start + _WATCHED_KEYS])
    return changed


async def _delete_by_script(source: Source, entries: Sequence[Entry]) -> list[Entry]:
    keys = [entry.key for entry in entries]
    arguments: list[Argument] = [source.expiry_command, source.expiry_base_ms, source.tolerance_ms]
    for entry in entries:
        arguments += entry.source
    command = ("EVAL", _DELETE_UNCHANGED, len(keys), *keys, *arguments)
    reply = await source.link.call(*command, timeout=source.timeout)
    changed = {key for key in expect_list(reply, "deleting keys") if isinstance(key, bytes)}
    return [entry for entry in entries if entry.key in changed]


async def _delete_watched(source: Source, entries: Sequence[Entry], command: str = "UNLINK") -> list[Entry]:
    """Delete in a transaction. One hot key aborts it for all, so each half then gets its own."""
    await source.link.call("WATCH", *(entry.key for entry in entries))
    unchanged, changed = await compare_with_source(source, entries)
    streams = await _find_streams(source, unchanged)
    await source.link.call("MULTI")  # alone, because without it the deletions would be unconditional
    dumps = [("DUMP", entry.key) for entry in streams]
    deletions = [(command, entry.key) for entry in unchanged]
    replies = await source.link.call_many([*dumps, *deletions, ("EXEC",)], timeout=source.timeout)
    if error := next((reply for reply in replies if isinstance(reply, ReplyError)), None):
        if command == "DEL":
            raise error
        return await _delete_watched(source, entries, "DEL")
    if replies[-1] is not None:
        payloads = expect_list(replies[-1], "deleting keys")[: len(streams)]
        return changed + await _restore_changed(source, streams, payloads)
    if len(entries) == 1:
        return list(entries)
    for half in filter(None, (unchanged[::2], unchanged[1::2])):
        changed += await _delete_watched(source, half, command)
    return changed


async def _find_streams(source: Source, entries: Sequence[Entry]) -> list[Entry]:
    types = await source.link.call_many([("TYPE", entry.key) for entry in entries])
    return [entry for entry, type_name in zip(entries, types, strict=True) if type_name == b"stream"]


async def _restore_changed(
    source: Source, streams: Sequence[Entry], payloads: Sequence[Reply]
) -> list[Entry]:
    """Put back the deleted streams whose last payload differs from their copy, and return them.

    WATCH does not notice a change to a consumer group, so the transaction dumps each stream that it deletes.
    """
    changed = []
    for entry, payload in zip(streams, payloads, strict=False):
        if isinstance(payload, bytes) and payload_digest(payload) != entry.source.digest:
            ttl_ms = source.ttl_ms(entry.source.expiry_ms)
            try:
                await source.link.call("RESTORE", entry.key, ttl_ms, payload, timeout=source.timeout)
            except ReplyError as error:
                raise CliError(
                    f"the target lacks the last change to the consumer groups of {text_of(entry.key)}, "
                    f"because the source refuses to restore it: {error}"
                ) from error
            changed.append(entry)
    return changed


async def compare_with_source(source: Source, entries: Sequence[Entry]) -> tuple[list[Entry], list[Entry]]:
    """Return the entries whose keys are unchanged, and those whose keys have changed or are gone."""
    values = await source.dump([entry.key for entry in entries if not entry.source.is_chunked])
    current = {value.key: value.fingerprint for value in values}
    unchanged: list[Entry] = []
    changed: list[Entry] = []
    for entry in entries:
        if entry.source.is_chunked and await source.read_expiry(entry.key) is not None:
            current[entry.key] = await source.read_in_chunks(entry.key)
        is_same = entry.key in current and source.is_same(entry.source, current[entry.key])
        (unchanged if is_same else changed).append(entry)
    return unchanged, changed
