"""The commands for synonyms, and their way to all shards.

The rule: synonyms belong to an index with a certain timestamp of creation (`versions.py`), and shards unite
what they have for it.
Why it is right: no command removes a synonym, so changes on different nodes never conflict. An index that is
created again has a new timestamp, so it gets none of its predecessor's.
They travel apart from the definitions.

The pairs of a group and a word are hashed into buckets, and a *fingerprint* has a digest of each bucket.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from shoal.node.modules.search.cluster.spreading import (
    COMPARE_EVERY_MS,
    COMPARE_MS_PER_SHARD,
    WAIT_MS,
    ask_primaries,
)
from shoal.node.modules.search.cluster.versions import INDEX, Versions
from shoal.node.modules.search.index.synonym_order import in_table_order
from shoal.node.modules.search.index.synonyms import update_command
from shoal.node.modules.search.index.tokens import lowered
from shoal.node.modules.search.schema.catalog import Catalog, Entry, is_spread, named_entry
from shoal.node.modules.search.words import Words
from shoal.plugin import OK, Answers, Call, CommandError, Execute, Reply

MAX_SYNONYMS = 100_000
MAX_WORD_BYTES = 512
PAIRS_PER_ROUND = 2000

_SKIP = b"SKIPINITIALSCAN"


_entry = partial(named_entry, error="Unknown index name")


def ft_synupdate(call: Call, name: bytes, group: bytes, *arguments: bytes) -> Reply:
    """Add words to a group of synonyms on this node, and then on all other shards."""
    skips = arguments[0].upper() == _SKIP
    entry = _entry(call, name)
    words = arguments[skips:]
    if not call.is_replaying:
        _check_limits(entry, group, words)
    _add(call, entry, group, words, skips)
    if not is_spread(call) or call.is_replaying:
        return OK
    name = entry.definition.name
    return _send(
        call, [name, *[_SKIP] * skips, b"%d" % _timestamp(call, name), group, b"%d" % len(words), *words]
    )


def _check_limits(entry: Entry, group: bytes, words: Sequence[bytes]) -> None:
    """Raise an error if a word is too long, or if the new ones would exceed `MAX_SYNONYMS`."""
    if max(map(len, (group, *words))) > MAX_WORD_BYTES:
        raise CommandError(f"A synonym or its group is longer than {MAX_WORD_BYTES} bytes")
    room = max(MAX_SYNONYMS - entry.synonyms.count, 0)
    if len(words) <= room:
        return
    if len(words) > MAX_SYNONYMS or len(entry.synonyms.new_among(group, map(lowered, words))) > room:
        raise CommandError(f"An index is limited to {MAX_SYNONYMS} synonyms")


def _add(call: Call, entry: Entry, group: bytes, words: Sequence[bytes], skips: bool) -> None:
    """Add words to a group on this node, and propagate that if it changes anything.

    With `skips`, for SKIPINITIALSCAN, the new words do not apply to the present documents. An update without
    it stands for a scan, after which all synonyms apply to all documents.
    """
    index = call.databases_with(entry)[0].index_of(entry)  # whichever database the client has selected
    new = entry.synonyms.add(group, map(lowered, words))
    # Nothing changes: no word is new, and no skipped synonyms become effective.
    if not new and (skips or not words or not index.late_synonyms):
        return
    if not skips:
        index.late_synonyms.clear()
    elif present := [word for word in new if word in index.text.postings.lists]:
        index.skip_documents(group, present)
    call.module_data_changed(keeps_indexes=True)
    name = entry.definition.name
    # Without a new word, an old one is sent, so that replicas apply their skipped synonyms too.
    listed = new or [lowered(words[0])]
    call.propagate_data(*update_command(name, group, [_SKIP, *listed] if skips else listed))


def ft_syndump(call: Call, name: bytes) -> Reply:
    groups_of = _entry(call, name).synonyms.groups_of
    return {word: list(groups_of[word]) for word in in_table_order(groups_of)}


def ft_synadd(call: Call, *arguments: bytes) -> Reply:
    raise CommandError("No longer suppoted, use FT.SYNUPDATE")  # spelled as in Redis


# --- between the shards ------------------------------------------------------------------------------


def _timestamp(call: Call, name: bytes) -> int:
    return call.module_data(Versions).timestamps.get((INDEX, name), 0)


def _send(call: Call, records: list[bytes]) -> Reply:
    """Send FT._SYNMERGE with these records to all primaries. This node has them already."""
    return ask_primaries(call, (b"FT._SYNMERGE", *records), lambda: OK, lambda answers: OK)


def ft_synmerge(call: Call, *arguments: bytes) -> Reply:
    """Add the synonyms that another shard sends, for the indexes that have the same timestamp here.

    Each record has an index, perhaps SKIPINITIALSCAN, its timestamp, a group, and counted words.
    """
    entries = call.module_data(Catalog).entries
    words = Words(arguments)
    records = []
    while words:
        name = words.take("the index")
        skips = words.skip(_SKIP)
        timestamp = words.count("the stamp")
        group = words.take("a group")
        members = words.counted("a group")
        if name in entries and timestamp == _timestamp(call, name):
            records.append((entries[name], group, members, skips))
    for record in records:
        _add(call, *record)
    return OK


def ft_syndigest(call: Call) -> list[list[bytes | int]]:
    """Return the name, the timestamp and the fingerprint of the synonyms of each index."""
    entries = call.module_data(Catalog).entries
    return [[name, _timestamp(call, name), entry.synonyms.fingerprint] for name, entry in entries.items()]


def compare_with_shards(call: Call, execute: Execute) -> None:
    """The anti-entropy timer: compare fingerprints with all primaries, and send the buckets that differ.

    A round ends after about `PAIRS_PER_ROUND` pairs. If more remain, the next one follows sooner.
    """
    if not (is_spread(call) and call.is_primary):
        return
    versions = call.module_data(Versions)
    entries = call.module_data(Catalog).entries
    now_ms = call.steady_ms
    if now_ms < versions.next_synonyms_ms or not any(entry.synonyms.count for entry in entries.values()):
        return

    def merge(answers: Answers) -> Reply:
        """Send the pairs of some buckets that differ, and schedule the next round."""
        buckets = _differing(call, answers)
        records = list[bytes]()
        count = 0
        call.rng.shuffle(buckets)  # so that a shard that takes none does not hold up the others
        while buckets and count < PAIRS_PER_ROUND:
            name, bucket = buckets.pop()
            timestamp = b"%d" % _timestamp(call, name)
            count += len(bucket) // 2
            for group, word in zip(bucket[::2], bucket[1::2], strict=True):
                records += name, timestamp, group, b"1", word
        pause_ms = COMPARE_MS_PER_SHARD * len(answers)
        versions.next_synonyms_ms = now_ms + (pause_ms if buckets else max(COMPARE_EVERY_MS, pause_ms))
        return _send(call, records) if records else None

    # Hold off the next round while this one waits for answers. `merge` sets the real time.
    versions.next_synonyms_ms = now_ms + WAIT_MS
    ask_primaries(call, (b"FT._SYNDIGEST",), partial(ft_syndigest, call), merge)


def _differing(call: Call, answers: Answers) -> list[tuple[bytes, list[bytes]]]:
    """Return the buckets in which some shard differs, each with the name of its index."""
    entries = call.module_data(Catalog).entries
    found = {}
    for name, timestamp, fingerprint in dict.fromkeys(tuple(each) for answer in answers for each in answer):
        if name in entries and timestamp == _timestamp(call, name):
            for number, bucket in entries[name].synonyms.differing(fingerprint).items():
                found[name, number] = name, bucket
    return list(found.values())
