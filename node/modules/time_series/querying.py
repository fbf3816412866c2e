"""The commands that select series by their labels. Each shard answers for its keys, and one node merges.

An answer is a list of rows. A row begins with a key, and holds samples as the bytes of their arrays.
"""

from __future__ import annotations

from array import array
from collections.abc import Sequence
from itertools import chain, takewhile
from operator import itemgetter
from typing import Any, NamedTuple

from shoal.node.modules.time_series.empty_buckets import EmptyBuckets
from shoal.node.modules.time_series.labels import Filter, Labels, parse_filters
from shoal.node.modules.time_series.loops import bucket_loops
from shoal.node.modules.time_series.options import Options, wrong_arity
from shoal.node.modules.time_series.range_query import RangeQuery, parse_range
from shoal.node.modules.time_series.ranges import read_for_group, read_range, reduced
from shoal.node.modules.time_series.reading import last_sample
from shoal.node.modules.time_series.replies import encode_last_samples, encode_samples, series_reply
from shoal.node.modules.time_series.series import Series, SeriesIndex
from shoal.plugin import Answers, Call, CommandError, Reply, SetReply, ShardQuery, encode_reply

MAX_SELECTED_LABELS = 50
FREE_NAME_BYTES, MAX_NAME_BYTES = 2048, 64 << 20
"""The names of SELECTED_LABELS are repeated for each series. Beyond the first size, they count together."""
_AFTER_SELECTED_LABELS = frozenset(
    b"WITHLABELS AGGREGATION GROUPBY REDUCE FILTER FILTER_BY_VALUE FILTER_BY_TS COUNT ALIGN LATEST".split()
)


def _matching(
    call: Call, filters: Sequence[Filter], shown: Sequence[bytes] = ()
) -> list[tuple[bytes, Series]]:
    db, allows = call.db, call.key_filter()
    keys = db.use_index(SeriesIndex).matching(filters)
    if len(keys) * (sum(map(len, shown)) - FREE_NAME_BYTES) > MAX_NAME_BYTES:
        raise CommandError("ERR TSDB: SELECTED_LABELS would add too much to the reply")
    allowed, touch = keys if allows is None else filter(allows, keys), db.touch
    return [(key, series) for key in allowed if type(series := touch(key)) is Series]


def _sorted_rows(answers: Answers) -> list[Any]:
    return sorted(chain.from_iterable(answers), key=itemgetter(0))


def query_index(call: Call, *words: bytes) -> Reply:
    filters = parse_filters(words)
    return call.ask_shards(
        ShardQuery(
            command=(b"TS.QUERYINDEX", *words),
            part=lambda: [key for key, _ in _matching(call, filters)],
            merge=lambda answers: SetReply(sorted(chain.from_iterable(answers))),
        )
    )


# --- labels in replies ---------------------------------------------------------------------------------


class ShownLabels(NamedTuple):
    has_all: bool
    names: Sequence[bytes]

    def of(self, labels: Labels) -> Sequence[tuple[bytes, bytes | None]]:
        if not self.names:
            return labels if self.has_all else ()
        found = {label[0].lower(): label for label in reversed(labels)}
        return [found.get(name.lower(), (name, None)) for name in self.names]


_ALL_LABELS, _NO_LABELS = ShownLabels(True, ()), ShownLabels(False, ())


def _parse_shown_labels(options: Options) -> ShownLabels:
    if b"SELECTED_LABELS" not in options:
        return _ALL_LABELS if b"WITHLABELS" in options else _NO_LABELS
    if b"WITHLABELS" in options:
        raise CommandError("ERR TSDB: cannot accept WITHLABELS and SELECT_LABELS together")
    words = options.after(b"SELECTED_LABELS")
    names = list(takewhile(lambda word: word.upper() not in _AFTER_SELECTED_LABELS, words))
    if len(names) > MAX_SELECTED_LABELS:
        raise CommandError("ERR TSDB: reached max size for SELECT_LABELS")
    if not names:
        raise CommandError("ERR TSDB: SELECT_LABELS should have at least 1 parameter")
    return ShownLabels(False, names)


# --- TS.MGET -------------------------------------------------------------------------------------------


def get_many(call: Call, *words: bytes) -> Reply:
    options = Options("ts.mget", words)
    if b"FILTER" not in options:
        raise wrong_arity(options.command)
    shown, filters = _parse_shown_labels(options), parse_filters(options.after(b"FILTER"))

    def part() -> list[Any]:
        db, has_latest = call.db, b"LATEST" in options
        return [
            (key, shown.of(series.labels), last_sample(db, series, has_latest=has_latest))
            for key, series in _matching(call, filters, shown.names)
        ]

    def merge(answers: Answers) -> Reply:
        rows = _sorted_rows(answers)
        return series_reply(call, rows, encode_last_samples(call, [row[2] for row in rows]))

    return call.ask_shards(ShardQuery((b"TS.MGET", *words), part, merge))


# --- TS.MRANGE and TS.MREVRANGE ------------------------------------------------------------------------


class Grouping(NamedTuple):
    label: bytes
    reducer: bytes


def range_of_many(call: Call, *words: bytes) -> Reply:
    return _ranges(call, "ts.mrange", words, is_reversed=False)


def reversed_range_of_many(call: Call, *words: bytes) -> Reply:
    return _ranges(call, "ts.mrevrange", words, is_reversed=True)


def _ranges(call: Call, command: str, words: Sequence[bytes], *, is_reversed: bool) -> Reply:
    everything = Options(command, words[2:])
    options = (
        Options(command, words[2 : 2 + everything[b"GROUPBY"]]) if b"GROUPBY" in everything else everything
    )
    query = parse_range(words[0], words[1], options, is_reversed)
    if b"FILTER" not in everything:
        raise CommandError("ERR TSDB: missing FILTER argument")
    shown = _parse_shown_labels(options)
    if b"FILTER" not in options:
        raise CommandError("ERR TSDB: GROUPBY should always come after filter")
    if not options.after(b"FILTER"):
        raise CommandError("ERR TSDB: missing labels for filter argument")
    filters, grouping = parse_filters(options.after(b"FILTER")), _parse_grouping(everything)
    if grouping and query.aggregation and len(query.aggregation.kinds) > 1:
        raise CommandError("ERR TSDB: GROUPBY is not allowed when multiple aggregators are specified")

    read = read_for_group if grouping is not None and is_reversed else read_range

    def part() -> list[Any]:
        rows, empty_buckets = [], EmptyBuckets()
        for key, series in _matching(call, filters, shown.names):
            labels = shown.of(series.labels) if grouping is None else _group_of(series, grouping)
            if labels is not None:
                times, values = read(call.db, series, query, empty_buckets)
                rows.append((key, labels, times.tobytes(), values.tobytes()))
        return rows

    def merge(answers: Answers) -> Reply:
        if grouping is None:
            return _by_series(call, _sorted_rows(answers), query)
        return _by_group(call, _sorted_rows(answers), query, grouping, shown)

    return call.ask_shards(ShardQuery((command.upper().encode(), *words), part, merge))


def _parse_grouping(options: Options) -> Grouping | None:
    if b"GROUPBY" not in options:
        return None
    words = options.after(b"GROUPBY")
    if len(words) != 3 or words[1].upper() != b"REDUCE":
        raise wrong_arity(options.command)
    reducer = words[2].lower()
    if reducer not in bucket_loops.AGGREGATORS[1:] or reducer in (b"first", b"last", b"twa"):
        raise CommandError("ERR TSDB: Invalid reducer type")
    return Grouping(words[0], reducer)


def _group_of(series: Series, grouping: Grouping) -> bytes | None:
    for name, value in series.labels:
        if name == grouping.label:
            return value
    return None


def _by_series(call: Call, rows: list[Any], query: RangeQuery) -> Reply:
    resp = call.protocol
    endings = [encode_samples(array("Q", row[2]), array("d", row[3]), resp) for row in rows]
    if resp != 3:
        return series_reply(call, rows, endings)
    names = [bucket_loops.AGGREGATORS[kind] for kind in query.aggregation.kinds] if query.aggregation else []
    facts = encode_reply({b"aggregators": names}, 3)
    return series_reply(call, rows, [facts + ending for ending in endings], 2)


def _by_group(
    call: Call, rows: list[Any], query: RangeQuery, grouping: Grouping, shown: ShownLabels
) -> Reply:
    groups: dict[bytes, list[Any]] = {}
    for row in rows:
        groups.setdefault(row[1], []).append(row)
    heads, endings, kind = [], [], bucket_loops.AGGREGATORS.index(grouping.reducer)
    for value, members in sorted(groups.items()):
        keys = [row[0] for row in members]
        labels: Labels = (
            (grouping.label, value),
            (b"__reducer__", grouping.reducer),
            (b"__source__", b",".join(keys)),
        )
        facts = b""
        if call.protocol == 3:
            facts = encode_reply({b"reducers": [grouping.reducer]}, 3) + encode_reply({b"sources": keys}, 3)
            labels = labels[:1] if shown.has_all else labels
        times = array("Q", b"".join([row[2] for row in members]))
        values = array("d", b"".join([row[3] for row in members]))
        heads.append((b"%b=%b" % labels[0], shown.of(labels)))
        endings.append(facts + encode_samples(*reduced(times, values, kind, query), call.protocol))
    return series_reply(call, heads, endings, 3 if call.protocol == 3 else 1)
