"""Adds and deletes samples. Replicas get the timestamp in place of `*`."""

from __future__ import annotations

from collections.abc import Sequence
from math import isnan

from shoal.node.modules.time_series.compaction import follow_append, follow_change
from shoal.node.modules.time_series.late_runs import LateRuns
from shoal.node.modules.time_series.loops import sample_text_loops
from shoal.node.modules.time_series.managing import create_for_sample, default_policy
from shoal.node.modules.time_series.options import Options, wrong_arity
from shoal.node.modules.time_series.range_query import parse_interval
from shoal.node.modules.time_series.series import COUNTED_BITS, Series, as_series, changed_series
from shoal.node.modules.time_series.timeline import Sample
from shoal.node.modules.time_series.write_limit import check_change, check_samples
from shoal.plugin import Call, CommandError, Reply, Value, require_float, require_integer

_NOT_A_SERIES = "ERR TSDB: the key is not a TSDB key"
_DUPLICATE = "ERR TSDB: Error at upsert, update is not supported when DUPLICATE_POLICY is set to BLOCK mode"
_DUPLICATE_NAN = _DUPLICATE + ", or either current or new value is NaN and DUPLICATE_POLICY is MAX/MIN/SUM"
_BEYOND_RETENTION = (
    "ERR TSDB: When a series has compactions, deleting samples or compaction buckets"
    " beyond the series retention period is not possible"
)

parse_timestamp, parse_value = sample_text_loops.parse_timestamp, sample_text_loops.parse_value


def _parse_sample(call: Call, timestamp: bytes, text: bytes) -> Sample:
    """A primary that runs Redis 8.6 or later can send NaN."""
    time, value = parse_timestamp(timestamp), parse_value(text)
    if isnan(value) and not (call.is_replaying and text.lower() in (b"nan", b"-nan", b"+nan")):
        raise CommandError("ERR TSDB: invalid value")
    return (time if time >= 0 else _present_time(call, timestamp)), value


def _present_time(call: Call, timestamp: bytes) -> int:
    """Accept `*`, after `parse_timestamp` has refused it."""
    if timestamp != b"*":
        require_integer(timestamp, "ERR TSDB: invalid timestamp")
        raise CommandError("ERR TSDB: invalid timestamp, must be a nonnegative integer")
    return call.now_ms


def _store(
    call: Call, series: Series, time: int, value: float, policy: bytes, runs: LateRuns | None = None
) -> bool:
    """Add a sample, and apply the rules. Returns False if IGNORE drops it."""
    db, tail = call.db, series.timeline.tail
    previous = tail.last_time
    if (
        policy == b"last"
        and 0 <= time - previous <= series.ignored_time
        and abs(value - tail.last_value) <= series.ignored_difference
        and tail.count
    ):
        return False
    if time > previous or not tail.count:
        if runs is not None and series.rules:
            runs.prepare(series, time)
        series.put(time, value)
        if series.rules:
            follow_append(db, series, previous, time, value)
        return True
    if time < series.earliest:
        raise CommandError("ERR TSDB: Timestamp is older than retention")
    if policy != b"last" and (old := series.reader().at_or_after(time)) is not None and old[0] == time:
        if isnan(old[1]) and policy in (b"min", b"max", b"sum") and not call.is_replaying:
            raise CommandError(_DUPLICATE_NAN)
        value = _merged(policy, old[1], value)
    check_change(call, series, time)
    if runs is None:
        series.put(time, value)
        follow_change(db, series, previous, time, time, series.rules)
    else:
        runs.prepare(series, time)
        series.put(time, value)
        runs.follow(series, time)
    return True


def _merged(policy: bytes, old: float, new: float) -> float:
    if policy == b"block":
        raise CommandError(_DUPLICATE)
    return {b"first": old, b"min": min(new, old), b"max": max(new, old), b"sum": old + new}[policy]


def add(call: Call, key: bytes, timestamp: bytes, text: bytes, *words: bytes) -> Reply:
    """Handles the usual sample itself: a later one that fits in the last chunk, where no policy matters."""
    db, value = call.db, parse_value(text)
    series = db.for_change(key)
    if type(series) is Series and not (words or series.ignored_time or isnan(value)):
        tail, is_now = series.timeline.tail, timestamp == b"*"
        time, previous, bits = (
            call.now_ms if is_now else parse_timestamp(timestamp),
            tail.last_time,
            tail.bits,
        )
        if time > previous and tail.append(time, value):
            if series.rules:
                follow_append(db, series, previous, time, value)
            if is_now:
                call.propagate(b"TS.ADD", key, b"%d" % time, text)
            if tail.bits ^ bits < COUNTED_BITS:
                db.changed_in_place(key, "ts.add")
            else:
                db.changed(key, "ts.add")
            return time
    return _add(call, key, series, timestamp, text, words)


def _add(
    call: Call, key: bytes, series: Value | None, timestamp: bytes, text: bytes, words: Sequence[bytes]
) -> Reply:
    time, value = _parse_sample(call, timestamp, text)
    db = call.db
    is_rewritten = series is None or timestamp == b"*"
    if series is None:
        series, words = create_for_sample(call, key, Options("ts.add", words)), ()
    elif type(series) is not Series:
        raise CommandError(_NOT_A_SERIES)
    policy = (words and Options("ts.add", words).policy(b"ON_DUPLICATE")) or series.policy
    if policy is None:
        policy, is_rewritten = default_policy(call), True
    if not _store(call, series, time, value, policy):
        return series.timeline.tail.last_time
    if is_rewritten:
        call.propagate(b"TS.ADD", key, b"%d" % time, text, b"ON_DUPLICATE", policy)
    db.changed(key, "ts.add")
    return time


def add_many(call: Call, *words: bytes) -> Reply:
    """Each sample succeeds or fails by itself. Replicas get those that were stored.

    They get them one by one if a series has no policy of its own, or if a rule may write to it in between.
    """
    if len(words) % 3:
        raise wrong_arity("ts.madd")
    db, keys, stored, policies = call.db, words[::3], [], []
    found = {key: each for key in dict.fromkeys(keys) if type(each := db.peek(key)) is Series}
    is_one_by_one = any(each.policy is None or each.source in found for each in found.values())
    check_samples(call, found, keys, words[1::3], not is_one_by_one)
    runs = None if is_one_by_one else LateRuns(db)
    replies: list[Reply] = []
    for key, timestamp, text in zip(keys, words[1::3], words[2::3], strict=True):
        try:
            time, value = _parse_sample(call, timestamp, text)
            if type(series := db.for_change(key)) is not Series:
                raise CommandError(_NOT_A_SERIES)
            if _store(call, series, time, value, policy := series.policy or default_policy(call), runs):
                db.changed(key, "ts.add")
                stored.append((key, b"%d" % time, text))
                policies.append(policy)
                replies.append(time)
            else:
                replies.append(series.timeline.tail.last_time)
        except CommandError as error:
            replies.append(CommandError(error.text))  # without the traceback, which refers to the list
    if runs is None:
        for sample, policy in zip(stored, policies, strict=True):
            call.propagate(b"TS.ADD", *sample, b"ON_DUPLICATE", policy)
    elif stored:
        runs.finish()
        call.propagate(b"TS.MADD", *(word for sample in stored for word in sample))
    return replies


def increase(call: Call, key: bytes, amount: bytes, *words: bytes) -> Reply:
    return _change_by(call, key, amount, Options("ts.incrby", words), 1)


def decrease(call: Call, key: bytes, amount: bytes, *words: bytes) -> Reply:
    return _change_by(call, key, amount, Options("ts.decrby", words), -1)


def _change_by(call: Call, key: bytes, amount: bytes, options: Options, sign: int) -> Reply:
    db = call.db
    series = None if db.peek(key) is None else as_series(db.for_change(key))
    change = sign * require_float(amount, "ERR TSDB: invalid increase/decrease value")
    (timestamp,) = options.operands(b"TIMESTAMP", 1) if b"TIMESTAMP" in options else (b"*",)
    if (time := parse_timestamp(timestamp)) < 0:
        time = _present_time(call, timestamp)
    if series is None:
        series = create_for_sample(call, key, options)
    tail = series.timeline.tail
    if time < tail.last_time:
        raise CommandError("TSDB: timestamp must be equal to or higher than the maximum existing timestamp")
    if isnan(tail.last_value) and not call.is_replaying:
        raise CommandError("ERR TSDB: cannot increment/decrement NaN value")
    if not _store(call, series, time, tail.last_value + change, b"last"):
        return tail.last_time
    call.propagate(options.command.upper().encode(), key, amount, b"TIMESTAMP", b"%d" % time)
    db.changed(key, options.command)
    return time


def delete(call: Call, key: bytes, start: bytes, end: bytes) -> Reply:
    low, high = parse_interval(start, end)
    db = call.db
    series = changed_series(db, key)
    if any(bucket.start_of(low) < series.earliest for bucket in series.rules_in_force(db).values()):
        raise CommandError(_BEYOND_RETENTION)
    if low > high:
        return 0
    check_change(call, series, low, high)
    previous = series.timeline.tail.last_time
    count = series.timeline.delete(low, high)
    follow_change(db, series, previous, low, high, series.rules)
    db.changed(key, "ts.del")
    return count
