"""Takes the words of dictionaries to all shards.

They have commands and digests of their own, apart from those of the indexes.

A `Record` has a dictionary's name, a word, and a timestamp whose lowest bit is `DELETED`. The greater
timestamp wins. Records are hashed into buckets, whose digests the shards compare (`timestamps.py`). The mode
NOW sends a new change, and LATE those that a shard may have missed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial

from shoal.node.modules.search.cluster.spreading import (
    COMPARE_EVERY_MS,
    COMPARE_MS_PER_SHARD,
    WAIT_MS,
    ask_primaries,
)
from shoal.node.modules.search.schema.catalog import check_shared
from shoal.node.modules.search.spelling.dictionaries import ITSELF, Dictionaries
from shoal.node.modules.search.spelling.timestamps import (
    BUCKETS,
    DELETED,
    FORGET,
    LATE,
    MODES,
    NOW,
    SYNC,
    Record,
    Timestamps,
    to_words,
)
from shoal.node.modules.search.words import Words
from shoal.plugin import OK, Answers, Call, Execute, Reply

RECORDS_PER_ROUND = 4000


def spread(call: Call, name: bytes, words: Iterable[bytes], deletes: bool, reply: Reply) -> Reply:
    """Add or delete words on this node and on all other shards, and then return `reply`.

    A word that does not change here gets a new timestamp too, because this node may have missed a change.
    """
    timestamp = call.module_data(Timestamps).next_timestamp(call.now_ms) + DELETED * deletes
    records = [((name, word), timestamp) for word in words]
    _adopt(call, records)
    return _send(call, [NOW, *to_words(records)], lambda answers: reply)


def _send(
    call: Call, words: Sequence[bytes], merge: Callable[[Answers], Reply] = lambda answers: OK
) -> Reply:
    """Send FT._DICTSYNC with these arguments to all primaries, and reply with the result of `merge`."""
    return ask_primaries(call, (SYNC, *words), lambda: None, merge)


def ft_dictsync(call: Call, *arguments: bytes) -> Reply:
    """Adopt the timestamped words that another node sends, or with FORGET discard those from before a flush.

    Shortly after a flush, LATE records are ignored, so that no word returns amid a flush of all shards.
    """
    check_shared(call)
    words = Words(arguments)
    records = []
    mode = words.choice("the mode", MODES)
    if mode == FORGET:
        return _forget(call, words.count("a stamp"))
    while words:
        records.append(((words.take("a name"), words.take("a word")), words.count("a stamp")))
    if mode == NOW or not call.module_data(Timestamps).awaits_other_flushes(call.steady_ms):
        _adopt(call, records)
    return OK


def _adopt(call: Call, records: Iterable[Record]) -> None:
    """Apply the records that are newer than this node's, and propagate those."""
    if newer := _apply(call, records):
        call.module_data_changed(keeps_indexes=True)
        call.propagate(SYNC, NOW, *to_words(newer))


def _apply(call: Call, records: Iterable[Record]) -> list[Record]:
    """Add or delete each word whose timestamp is greater than this node's. Returns the records that were."""
    dictionaries = call.module_data(Dictionaries)
    timestamps = call.module_data(Timestamps)
    newer = []
    for key, timestamp in records:
        if timestamp > timestamps.of(key):
            (dictionaries.remove if timestamp & DELETED else dictionaries.add)(*key)
            timestamps.put(key, timestamp)
            newer.append((key, timestamp))
    timestamps.forget_old_deletions()
    return newer


def _forget(call: Call, last: int) -> Reply:
    """Discard all words with a timestamp up to `last`, after which all shards were flushed."""
    timestamps = call.module_data(Timestamps)
    if timestamps.lowest <= last:
        # Empty the dictionaries and the timestamps, and then add the later words again.
        call.module_data(Dictionaries).flushed()
        _apply(call, timestamps.take_after(last))
        call.module_data_changed(keeps_indexes=True)
    return OK


def ft_dictdigest(call: Call) -> Reply:
    """Return the digests of the buckets, and the highest timestamp at this shard's last flush.

    Clients flush no primary without slots, so it has no say in whether all are flushed, and gives None.
    """
    timestamps = call.module_data(Timestamps)
    if not call.has_slots:
        timestamps.at_flush = 0  # that was no flush of a shard, even if this node becomes one
    return [timestamps.digests(), timestamps.at_flush if call.has_slots else None]


def compare_with_shards(call: Call, execute: Execute) -> None:
    """The anti-entropy timer: compare digests with all primaries, and send the buckets that differ.

    If every shard was flushed after some of this node's words were timestamped, all are told to forget those.
    """
    if not call.is_clustered:
        return
    timestamps = call.module_data(Timestamps)
    now_ms = call.steady_ms
    if (
        timestamps.awaits_other_flushes(now_ms)
        or not call.is_primary
        or now_ms < timestamps.next_comparison_ms
    ):
        return
    _timestamp_the_rest(call, timestamps)
    if timestamps.is_empty():
        return

    def merge(answers: Answers) -> Reply:
        """Send FORGET after a flush of all shards, or else the buckets that differ."""
        timestamps.next_comparison_ms = now_ms + max(COMPARE_EVERY_MS, COMPARE_MS_PER_SHARD * len(answers))
        flushed = min((timestamp for _, timestamp in answers if timestamp is not None), default=0)
        if answers.is_complete and timestamps.lowest <= flushed:
            return _send(call, [FORGET, b"%d" % flushed])
        records = _differing(timestamps, {digests for digests, _ in answers})
        if len(records) >= RECORDS_PER_ROUND:
            timestamps.next_comparison_ms = now_ms + COMPARE_MS_PER_SHARD * len(answers)
        return _send(call, [LATE, *to_words(records)]) if records else None

    # Hold off the next round while this one waits for answers. `merge` sets the real time.
    timestamps.next_comparison_ms = now_ms + WAIT_MS
    ask_primaries(call, (b"FT._DICTDIGEST",), partial(ft_dictdigest, call), merge)


def _timestamp_the_rest(call: Call, timestamps: Timestamps) -> None:
    """Give a new timestamp to each word that has none, such as those from Redis or from outside a cluster."""
    dictionaries = call.module_data(Dictionaries)
    timestamp = timestamps.next_timestamp(call.now_ms)
    for name, dictionary in dictionaries.by_name.items():
        # Once there are as many timestamps as words, none is missing, and the words need not be read.
        for word in (ITSELF, *dictionary.words()) if timestamps.word_count < dictionaries.count else ():
            if not timestamps.of((name, word)):
                timestamps.put((name, word), timestamp)


def _differing(timestamps: Timestamps, digests: set[bytes]) -> list[Record]:
    """Return the records of the next buckets in which some shard differs."""
    own = timestamps.digests()
    records = list[Record]()
    for _ in range(BUCKETS if digests - {own} else 0):
        number = timestamps.next_bucket = (timestamps.next_bucket + 1) % BUCKETS
        place = slice(8 * number, 8 * number + 8)  # each digest has 8 bytes
        if any(other[place] != own[place] for other in digests):
            records += timestamps.buckets[number].timestamps.items()
        if len(records) >= RECORDS_PER_ROUND:
            break
    return records
