"""Refuses a TS.MADD that would stall the node, before it changes anything.

A late sample rewrites its chunk, and recomputes its bucket for each rule. With large chunks or buckets, a
short command could do that thousands of times. Work is counted in decoded samples, of about 20 ns each.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from shoal.node.modules.time_series.loops import sample_text_loops
from shoal.node.modules.time_series.series import Series
from shoal.plugin import Budget, Call

FREE_WORK = 25_000_000
FREE_SAMPLES = 8
"""So many are always accepted, as they would be one by one."""
ORDINARY_REWRITE = 20_000
"""More than a chunk of the default size can hold. So a backfill without long buckets is never refused."""
ORDINARY_RULES, PER_RULE, PER_LATE_RULE = 32, 50, 1000
SAMPLES_PER_BYTE = 4
TOO_MUCH_WORK = "ERR TSDB: too many samples at once for such chunks or rules, send fewer"


def check_samples(call: Call, keys: Sequence[bytes], timestamps: Sequence[bytes]) -> None:
    if len(keys) <= FREE_SAMPLES or call.obeys_stream:
        return
    budget, counts = Budget.for_write(call, work=FREE_WORK, error=TOO_MUCH_WORK), Counter(keys)
    found = {key: series for key in counts if type(series := call.db.peek(key)) is Series}
    last = {key: series.timeline.tail.last_time for key, series in found.items()}
    for key, series in found.items():
        budget.spend(max(len(series.rules) - ORDINARY_RULES, 0) * PER_RULE * (counts[key] - 1))
    rewritten = set()
    for key, time in zip(keys, map(sample_text_loops.parse_timestamp, timestamps), strict=True):
        time = call.now_ms if time < 0 else time
        if time > last.get(key, -1):
            last[key] = time
        elif key in rewritten:
            budget.spend(max(_late_work(found[key], time, counts[key]) - ORDINARY_REWRITE, 0))
        elif key in found:
            rewritten.add(key)


def _late_work(series: Series, time: int, added: int) -> int:
    """`added` is the most by which the command itself can fill a chunk or a bucket."""
    reader = series.reader()
    work = max(reader.count_near(time, time), min(added, series.chunk_size * SAMPLES_PER_BYTE))
    for bucket in series.rules.values():
        start = bucket.start_of(time)
        samples = reader.count_near(start, start + bucket.duration - 1) + added
        work += PER_LATE_RULE + min(samples, bucket.duration) // 2
    return work
