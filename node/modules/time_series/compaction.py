"""Keeps the destinations of a series' rules up to date.

A rule aggregates the *open* bucket, the one with the last sample, as the samples arrive. It writes the result
when a sample falls into a later bucket. A change to an older sample recomputes its bucket from the source.
"""

from __future__ import annotations

from shoal.node.modules.time_series.loops import bucket_loops
from shoal.node.modules.time_series.series import Series, changed_series
from shoal.node.modules.time_series.timeline import MAX_TIME, Reader, Sample, no_samples
from shoal.plugin import Database


def follow_append(db: Database, series: Series, previous: int, time: int, value: float) -> None:
    """Account for a new last sample. `previous` is the timestamp of the one before."""
    for name, bucket in series.rules.items():
        if not bucket.count:
            bucket.move_to(time)
        if time < bucket.end:
            bucket.add(time, value)
        elif series.destination(db, name) is None:
            continue
        elif previous >= bucket.end:
            _catch_up(db, series, name, bucket)
        else:
            start = bucket.start
            changed_series(db, name).put(start, bucket.close(time, value))
            bucket.add(time, value)
            db.changed(name, "ts.add:dest")


def _catch_up(db: Database, series: Series, name: bytes, bucket: bucket_loops.Bucket) -> None:
    """Write the buckets that have closed while the rule rested."""
    destination = changed_series(db, name)
    for times, values in series.reader().batches(bucket.end, MAX_TIME):
        starts, results = no_samples()
        bucket.aggregate(times, values, starts, results)
        for start, result in zip(starts, results, strict=True):
            destination.put(start, result)
    db.changed(name, "ts.add:dest")


def follow_change(db: Database, series: Series, previous: int, low: int, high: int) -> None:
    """Account for a late sample or a deletion, from `low` to `high`. `previous` was the last timestamp."""
    tail, reader = series.timeline.tail, series.reader()
    for name, bucket in series.rules.items():
        if bucket.count and bucket.start <= high and low < bucket.end:
            _refill(bucket, reader, bucket.start)
        if series.destination(db, name) is None:
            continue
        if bucket.count and tail.last_time >= bucket.end:
            _catch_up(db, series, name, bucket)
        open_start = bucket.start_of(tail.last_time)
        if not bucket.count and high >= open_start:
            _refill(bucket, reader, open_start)
        if low < bucket.start_of(previous) or open_start < bucket.start_of(previous):
            destination = changed_series(db, name)
            _rewrite(destination, bucket.copied(), reader, low, high)
            if tail.count and open_start < bucket.start_of(previous):
                destination.timeline.delete(open_start, open_start)  # it is open again
            db.changed(name, None)


def _refill(bucket: bucket_loops.Bucket, reader: Reader, start: int) -> None:
    bucket.move_to(start)
    if (previous := reader.before(start)) is not None:
        bucket.precede(*previous)
    for times, values in reader.batches(start, bucket.end - 1):
        bucket.aggregate(times, values, *no_samples())


def _rewrite(destination: Series, bucket: bucket_loops.Bucket, reader: Reader, low: int, high: int) -> None:
    """Recompute the buckets of `low` and `high` if they are closed. Those in between are empty."""
    first, last = bucket.start_of(low), bucket.start_of(high)
    results = {}
    for start in sorted({first, last}):
        _refill(bucket, reader, start)
        if bucket.count and (following := reader.at_or_after(bucket.end)) is not None:
            results[start] = bucket.close(*following)
    first, last = first + (first in results), last - (last in results)
    if first <= last:
        destination.timeline.delete(first, last)
    for start, result in results.items():
        destination.put(start, result)


def open_bucket(db: Database, series: Series) -> Sample | None:
    """Return what LATEST adds to a destination: the aggregate of its source's open bucket so far."""
    source = series.source_series(db)
    if source is None or not (bucket := source.rules[series.name]).count:
        return None
    tail = series.timeline.tail
    return None if tail.count and tail.last_time >= bucket.start else (bucket.start, bucket.result())
