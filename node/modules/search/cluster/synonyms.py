"""The commands for synonyms, and their way to all shards.

The rule: synonyms belong to an index with a certain stamp, and shards unite what they have for it.
Why it is right: no command removes a synonym, so changes on different nodes never conflict. An index that is
created again has a new stamp, so it gets none of its predecessor's.
They travel apart from the definitions. A node of an earlier release refuses them, and still gets those.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from functools import partial

from shoal.node.modules.search.catalog import Catalog, Entry
from shoal.node.modules.search.cluster.spreading import COMPARE_EVERY_MS, COMPARE_MS_PER_SHARD, WAIT_MS
from shoal.node.modules.search.cluster.versions import INDEX, Versions
from shoal.node.modules.search.index.synonyms import update_command
from shoal.node.modules.search.index.tokens import lowered
from shoal.node.modules.search.words import Words
from shoal.plugin import OK, Answers, Call, CommandError, Execute, Reply, ShardQuery

MAX_SYNONYMS = 100_000
MAX_WORD_BYTES = 512

_SKIP = b"SKIPINITIALSCAN"


def _entry(call: Call, name: bytes) -> Entry:
    entry = call.module_data(Catalog).find(name)
    if entry is None:
        raise CommandError("Unknown index name")
    return entry


def ft_synupdate(call: Call, name: bytes, group: bytes, *arguments: bytes) -> Reply:
    skips = arguments[0].upper() == _SKIP
    entry, words = _entry(call, name), arguments[skips:]
    if not call.is_replaying:
        _check_limits(entry, group, words)
    _add(call, entry, group, words, skips)
    if not call.is_clustered or call.is_replaying:
        return OK
    return _send(call, entry.definition.name, {group: words}, skips)


def _check_limits(entry: Entry, group: bytes, words: Sequence[bytes]) -> None:
    if max(map(len, (group, *words))) > MAX_WORD_BYTES:
        raise CommandError(f"A synonym or its group is longer than {MAX_WORD_BYTES} bytes")
    room = max(MAX_SYNONYMS - entry.synonyms.count, 0)
    if len(words) > MAX_SYNONYMS or len(entry.synonyms.new_among(group, map(lowered, words))) > room:
        raise CommandError(f"An index is limited to {MAX_SYNONYMS} synonyms")


def _add(call: Call, entry: Entry, group: bytes, words: Sequence[bytes], skips: bool) -> None:
    index, new = call.db.index_of(entry), entry.synonyms.new_among(group, map(lowered, words))
    if not new and (skips or not words or not index.late_synonyms):
        return
    if not skips:
        index.late_synonyms.clear()
    elif present := [word for word in new if word in index.text.postings.lists]:
        index.late_synonyms.setdefault(group, {}).update(dict.fromkeys(present, index.writes))
    entry.synonyms.add(group, new)
    call.module_data_changed()
    name, listed = entry.definition.name, new or [lowered(words[0])]
    call.propagate(*update_command(name, group, [_SKIP, *listed] if skips else listed))


def ft_syndump(call: Call, name: bytes) -> Reply:
    return {word: list(groups) for word, groups in _entry(call, name).synonyms.groups_of.items()}


def ft_synadd(call: Call, *arguments: bytes) -> Reply:
    raise CommandError("No longer suppoted, use FT.SYNUPDATE")  # spelled as in Redis


# --- between the shards ------------------------------------------------------------------------------


def _stamp(call: Call, name: bytes) -> int:
    return call.module_data(Versions).stamps.get((INDEX, name), 0)


_for_primaries = partial(ShardQuery, timeout_ms=WAIT_MS, allows_partial=True, by_slot=False)


def _send(call: Call, name: bytes, groups: Mapping[bytes, Collection[bytes]], skips: bool = False) -> Reply:
    command = [b"FT._SYNMERGE", name, *[_SKIP] * skips, b"%d" % _stamp(call, name)]
    for group, words in groups.items():
        command += group, b"%d" % len(words), *words
    return call.ask_shards(_for_primaries(command, lambda: OK, lambda answers: OK))


def ft_synmerge(call: Call, name: bytes, *arguments: bytes) -> Reply:
    entry, words, groups = call.module_data(Catalog).entries.get(name), Words(arguments), []
    skips, stamp = words.skip(_SKIP), words.count("the stamp")
    while words:
        groups.append((words.take("a group"), words.counted("a group")))
    if entry is not None and stamp == _stamp(call, name):
        for group, members in groups:
            _add(call, entry, group, members, skips)
    return OK


def ft_syndigest(call: Call) -> list[list[bytes | int]]:
    entries = call.module_data(Catalog).entries
    return [[name, _stamp(call, name), entry.synonyms.fingerprint] for name, entry in entries.items()]


def compare_with_shards(call: Call, execute: Execute) -> None:
    """Send all synonyms of one index for which a shard has others. The next turn takes the next index."""
    if not (call.is_clustered and call.is_primary):
        return
    versions, entries, now_ms = call.module_data(Versions), call.module_data(Catalog).entries, call.steady_ms
    if now_ms < versions.next_synonyms_ms or not any(entry.synonyms.count for entry in entries.values()):
        return

    def merge(answers: Answers) -> Reply:
        versions.next_synonyms_ms = now_ms + max(COMPARE_EVERY_MS, COMPARE_MS_PER_SHARD * len(answers))
        for name, stamp, fingerprint in (each for answer in answers for each in answer):
            entry = call.module_data(Catalog).entries.get(name)
            if entry and stamp == _stamp(call, name) and entry.synonyms.fingerprint not in (0, fingerprint):
                return _send(call, name, entry.synonyms.words_of)
        return None

    versions.next_synonyms_ms = now_ms + WAIT_MS
    call.ask_shards(_for_primaries((b"FT._SYNDIGEST",), partial(ft_syndigest, call), merge))
