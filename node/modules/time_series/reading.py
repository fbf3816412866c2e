"""Reads one series.

A compaction rule aggregates a *source* into a *destination*. Its *open* bucket is the one that is still being
filled. The rule is *in force* while both keys exist and name each other (`series.py`).
"""

from __future__ import annotations

from functools import cache

from shoal.node.modules.time_series.compaction import open_bucket
from shoal.node.modules.time_series.empty_buckets import EmptyBuckets
from shoal.node.modules.time_series.loops import bucket_loops, chunk_loops, sample_text_loops
from shoal.node.modules.time_series.managing import default_policy
from shoal.node.modules.time_series.options import wrong_arity
from shoal.node.modules.time_series.range_query import RangeParser
from shoal.node.modules.time_series.ranges import read_range
from shoal.node.modules.time_series.replies import encode_samples, labels_reply, rules_reply
from shoal.node.modules.time_series.series import Series, as_series
from shoal.plugin import Call, CommandError, Encodable, Reply, Status

_RANGE = RangeParser("ts.range", is_reversed=False)
_REVRANGE = RangeParser("ts.revrange", is_reversed=True)
_plain_name = cache(Status)


def get(call: Call, key: bytes, *words: bytes) -> Reply:
    """TS.GET: return the last sample. With LATEST, a destination reports its source's open bucket instead."""
    if len(words) > 1:
        raise wrong_arity("ts.get")
    series = call.db.read(key)
    if type(series) is Series and not words:
        sample = series.timeline.tail.last_sample()
    else:
        series = as_series(series)  # this raises for any other value, so `words` is not empty below
        if words[0].upper() != b"LATEST":
            raise CommandError("ERR TSDB: wrong 3rd argument")
        sample = open_bucket(call.db, series) or series.timeline.tail.last_sample()
    if sample is None or call.protocol == 3:
        return sample or []
    return [sample[0], Status(sample_text_loops.value_text(sample[1]))]


def range_(call: Call, key: bytes, start: bytes, end: bytes, *words: bytes) -> Reply:
    series = as_series(call.db.read(key))
    query = _RANGE.parse(start, end, words)
    times, values = read_range(call.db, series, query, EmptyBuckets())
    return Encodable.of_parts([encode_samples(times, values, call.protocol)])


def reversed_range(call: Call, key: bytes, start: bytes, end: bytes, *words: bytes) -> Reply:
    series = as_series(call.db.read(key))
    query = _REVRANGE.parse(start, end, words)
    times, values = read_range(call.db, series, query, EmptyBuckets())
    return Encodable.of_parts([encode_samples(times, values, call.protocol)])


def info(call: Call, key: bytes, *words: bytes) -> Reply:
    """TS.INFO: return the settings and statistics of a series. DEBUG adds those of each chunk."""
    if len(words) > 1:
        raise wrong_arity("ts.info")
    series = as_series(call.db.read(key))
    reader = series.reader()
    tail = series.timeline.tail
    rules = series.rules_in_force(call.db)
    first = reader.at_or_after(0)
    fields: dict[bytes, Reply] = {
        b"totalSamples": reader.count(),
        b"memoryUsage": series.memory_bytes(),
        b"firstTimestamp": 0 if first is None else first[0],
        b"lastTimestamp": tail.last_time,
        b"retentionTime": series.retention,
        b"chunkCount": len(series.timeline.chunks),
        b"chunkSize": series.chunk_size,
        b"chunkType": Status(b"compressed" if tail.is_compressed else b"uncompressed"),
        b"duplicatePolicy": Status(series.policy or default_policy(call)),
        b"labels": labels_reply(call, series.labels),
        b"sourceKey": None if series.source_series(call.db) is None else series.source,
        b"rules": rules_reply(call, [(name, _describe_rule(bucket)) for name, bucket in rules.items()]),
        b"ignoreMaxTimeDiff": series.ignored_time,
        b"ignoreMaxValDiff": series.ignored_difference,
    }
    if words and words[0].upper() == b"DEBUG":
        fields[b"keySelfName"] = series.name
        fields[b"Chunks"] = [_describe_chunk(chunk) for chunk in series.timeline.chunks]
    return _with_plain_names(fields)


def _describe_rule(bucket: bucket_loops.Bucket) -> list[Reply]:
    return [bucket.duration, Status(bucket_loops.AGGREGATORS[bucket.kind].upper()), bucket.alignment]


def _describe_chunk(chunk: chunk_loops.Chunk) -> Reply:
    fields: dict[bytes, Reply] = {
        b"startTimestamp": chunk.first_time if chunk.count else -1,
        b"endTimestamp": chunk.last_time if chunk.count else -1,
        b"samples": chunk.count,
        b"size": chunk.size,
        b"bytesPerSample": chunk.size / chunk.count if chunk.count else 0.0,
    }
    return _with_plain_names(fields)


def _with_plain_names(fields: dict[bytes, Reply]) -> Reply:
    """Return a map whose names are sent as simple strings."""
    return {_plain_name(name): value for name, value in fields.items()}
