"""Delete keys on one side of an import, unless they have changed. Pruning and moving both end here.

The comparison and the deletion are atomic. A script is the first choice, because it decides for each key,
and works on a full server. WATCH serves for servers without scripts, and for values that are read in chunks.

A deletion whose reply is lost is not sent again, because a client may have created the key again.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from shoal.cli.console.output import text_of
from shoal.cli.errors import CliError, ConnectionLostError, ReplyError
from shoal.cli.network.asking import KeyClient
from shoal.cli.network.client import Argument, Command
from shoal.cli.network.replies import Reply
from shoal.cli.topology.discovery import expect_list
from shoal.cli.transfer.dataset import Dataset
from shoal.cli.transfer.journal import Entry
from shoal.cli.transfer.retries import raise_outage, temporary_error
from shoal.cli.transfer.router import Failures
from shoal.cli.values.fingerprints import FOOTER_BYTES, payload_digest
from shoal.cluster.slots import key_slot
from shoal.support.error_texts import KnownError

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
_STREAM_STATE = "redis.sha1hex(cjson.encode(redis.call('XINFO', 'STREAM', KEYS[1], 'FULL', 'COUNT', 1)))"
"""It covers the position, the number of pending entries and the last activity of each group and consumer."""
_READ_STREAM_STATE = f"return redis.call('TYPE', KEYS[1]).ok == 'stream' and {_STREAM_STATE}"
_DELETE_UNCHANGED_STREAM = f"return {_STREAM_STATE} == ARGV[1] and redis.call('DEL', KEYS[1]) or 0"


async def delete_unchanged(side: Dataset, entries: Sequence[Entry]) -> list[Entry]:
    """Delete one batch, and return the entries of the keys that have changed, are gone or were not reached.

    Each entry's `source` is the expected fingerprint. Raises ReplyError if there is no safe way to delete.
    """
    if not entries:
        return []
    await side.clock.synchronize(entries[0].key)
    deletion = _Deletion(side, entries)
    dumped = {entry.key for entry in entries if side.has_dump and not entry.source.is_chunked}
    chunked = [entry for entry in entries if entry.source.is_chunked]
    deletion.refused += [
        entry for entry in entries if entry.key not in dumped and not entry.source.is_chunked
    ]
    await side.on_owners([entry.key for entry in entries if entry.key in dumped], deletion.run_script)
    for group in _group_by_slot(side, deletion.refused):
        for start in range(0, len(group), _WATCHED_KEYS):
            await deletion.run_watched(group[start : start + _WATCHED_KEYS])
    for entry in chunked:
        await deletion.run_watched([entry])
    survivors, _ = await compare_entries(side, deletion.in_doubt)
    return deletion.changed + survivors


def _group_by_slot(side: Dataset, entries: Sequence[Entry]) -> list[list[Entry]]:
    """Group the keys that one command may name. Those of an open slot can be on two nodes."""
    if not side.is_sharded:
        return [list(entries)]
    open_slots = {slot for node in side.cluster.view.primaries for slot, _ in node.entry.migrating}
    groups: dict[int | bytes, list[Entry]] = {}
    for entry in entries:
        slot = key_slot(entry.key)
        groups.setdefault(entry.key if slot in open_slots else slot, []).append(entry)
    return list(groups.values())


def _split_for(reply: Reply, entries: Sequence[Entry]) -> list[list[Entry]]:
    """Return smaller groups, if a reply says that these keys are on several shards.

    A sharded service with one endpoint looks like a standalone server, and may have its own hashing rules.
    So the keys are grouped by slot, and then taken one by one.
    """
    if len(entries) == 1 or not (isinstance(reply, ReplyError) and KnownError.CROSS_SLOT.matches(reply)):
        return []
    groups: dict[int, list[Entry]] = {}
    for entry in entries:
        groups.setdefault(key_slot(entry.key), []).append(entry)
    return list(groups.values()) if len(groups) > 1 else [[entry] for entry in entries]


class _Deletion:
    """Deletes the keys of one batch, and collects those that may remain."""

    def __init__(self, side: Dataset, entries: Sequence[Entry]) -> None:
        self._side = side
        self._entries = {entry.key: entry for entry in entries}
        self._command = "UNLINK"
        self.changed: list[Entry] = []
        self.refused: list[Entry] = []
        """The script cannot delete these."""
        self.in_doubt: list[Entry] = []
        """The reply to their deletion was lost."""

    async def run_script(self, link: KeyClient, keys: Sequence[bytes]) -> Failures:
        return await self._run_scripts(link, _group_by_slot(self._side, [self._entries[key] for key in keys]))

    async def _run_scripts(self, link: KeyClient, groups: list[list[Entry]]) -> Failures:
        entries = [entry for group in groups for entry in group]
        replies = await self._send_once(link, list(map(self._script_call, groups)), entries)
        failures: Failures = {}
        smaller: list[list[Entry]] = []
        for group, reply in zip(groups, replies, strict=False):
            if error := temporary_error([reply]):
                failures |= {entry.key: error for entry in group}
            elif parts := _split_for(reply, group):
                smaller += parts
            elif isinstance(reply, ReplyError):
                self.refused += group
            else:
                changed = {key for key in expect_list(reply, "deleting keys") if isinstance(key, bytes)}
                self.changed += [entry for entry in group if entry.key in changed]
        return failures | await self._run_scripts(link, smaller) if smaller else failures

    def _script_call(self, entries: Sequence[Entry]) -> Command:
        clock = self._side.clock
        arguments: list[Argument] = [clock.expiry_command, clock.expiry_base_ms, clock.tolerance_ms]
        for entry in entries:
            arguments += entry.source
        return ("EVAL", _DELETE_UNCHANGED, len(entries), *(entry.key for entry in entries), *arguments)

    async def run_watched(self, entries: Sequence[Entry]) -> None:
        """Delete in a transaction. One hot key aborts it for all, so each half then gets its own."""
        try:
            aborted = await self._side.on_owner(entries[0].key, partial(self._run_transaction, entries))
        except ReplyError as error:
            if not (parts := _split_for(error, entries)):
                raise
            for part in parts:
                await self.run_watched(part)
            return
        if len(entries) == 1:
            self.changed += aborted
            return
        for half in filter(None, (aborted[::2], aborted[1::2])):
            await self.run_watched(half)

    async def _run_transaction(self, entries: Sequence[Entry], link: KeyClient) -> list[Entry]:
        """Compare and delete keys under WATCH. If that is aborted, return those that were to be deleted."""
        await link.call("WATCH", *(entry.key for entry in entries))
        states = await _read_stream_states(link, [entry for entry in entries if entry.source.is_chunked])
        unchanged, changed = await compare_entries(self._side, entries)
        scripted = [entry for entry in unchanged if entry.key in states]
        others = [entry for entry in unchanged if entry.key not in states]
        types = await link.call_many([("TYPE", entry.key) for entry in others])
        raise_outage(*types)
        streams = [entry for entry, type_name in zip(others, types, strict=True) if type_name == b"stream"]
        await link.call("MULTI")  # alone, because without it the deletions would be unconditional
        commands: list[Command] = [
            *(("EVAL", _DELETE_UNCHANGED_STREAM, 1, entry.key, states[entry.key]) for entry in scripted),
            *(("DUMP", entry.key) for entry in streams),
            *((self._command, entry.key) for entry in others),
        ]
        replies = await self._send_once(link, [*commands, ("EXEC",)], unchanged)
        if error := next((reply for reply in replies if isinstance(reply, ReplyError)), None):
            if self._command == "DEL" or temporary_error([error]) or KnownError.CROSS_SLOT.matches(error):
                raise error
            self._command = "DEL"
            return await self._run_transaction(entries, link)
        self.changed += changed
        if not replies:
            return []
        if replies[-1] is None:
            return unchanged
        results = expect_list(replies[-1], "deleting keys")
        self.changed += [entry for entry, deleted in zip(scripted, results, strict=False) if deleted != 1]
        self.changed += await _restore_changed(self._side, streams, results[len(scripted) :])
        return []

    async def _send_once(self, link: KeyClient, commands: list[Command], entries: list[Entry]) -> list[Reply]:
        """Send the commands that delete these keys. If the replies are lost, there are none."""
        try:
            return await link.call_many(commands, timeout=self._side.timeout)
        except ConnectionLostError:
            self.in_doubt += entries
            return []


async def _read_stream_states(link: KeyClient, entries: Sequence[Entry]) -> dict[bytes, bytes]:
    """Hash the groups of those keys that are streams. Raises ReplyError if there is one, but no EVAL.

    A stream that was read in chunks has no payload to compare, so a script checks this hash as it deletes.
    """
    states = {}
    for entry in entries:
        if await link.call("TYPE", entry.key) == b"stream":
            state = await link.call("EVAL", _READ_STREAM_STATE, 1, entry.key)
            states[entry.key] = state if isinstance(state, bytes) else b""
    return states


async def _restore_changed(side: Dataset, streams: Sequence[Entry], payloads: Sequence[Reply]) -> list[Entry]:
    """Put back the deleted streams whose last payload differs from their copy, and return them.

    WATCH does not notice a change to a consumer group, so the transaction dumps each stream that it deletes.
    """
    changed = []
    for entry, payload in zip(streams, payloads, strict=False):
        if isinstance(payload, bytes) and payload_digest(payload) != entry.source.digest:
            ttl_ms = side.clock.ttl_ms(entry.source.expiry_ms)
            replies = await side.call({entry.key: [("RESTORE", entry.key, ttl_ms, payload)]})
            if isinstance(error := replies[entry.key][0], ReplyError):
                raise CliError(
                    f"the target lacks the last change to the consumer groups of {text_of(entry.key)}, "
                    f"because the source refuses to restore it: {error}"
                ) from error
            changed.append(entry)
    return changed


async def compare_entries(side: Dataset, entries: Sequence[Entry]) -> tuple[list[Entry], list[Entry]]:
    """Return the entries whose keys are unchanged, and those whose keys have changed or are gone."""
    batch, _ = await side.try_dump([entry.key for entry in entries if not entry.source.is_chunked])
    current = {value.key: value.fingerprint for value in batch.values()}
    unchanged: list[Entry] = []
    changed: list[Entry] = []
    for entry in entries:
        if entry.source.is_chunked and await side.read_expiry(entry.key) is not None:
            current[entry.key] = await side.read_in_chunks(entry.key)
        is_same = entry.key in current and side.is_same(entry.source, current[entry.key])
        (unchanged if is_same else changed).append(entry)
    return unchanged, changed
