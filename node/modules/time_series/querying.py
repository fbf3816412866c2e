"""The commands that select series by their labels. Each shard answers for its keys, and one node merges.

An answer is a list of rows. A row begins with a key, and holds samples as the bytes of their arrays.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain, takewhile
from operator import itemgetter
from typing import Any, NamedTuple

from shoal.node.modules.parse_cache import ParseCache
from shoal.node.modules.time_series import bucket_loops, sample_text_loops
from shoal.node.modules.time_series.compaction import open_bucket
from shoal.node.modules.time_series.empty_buckets import EmptyBuckets
from shoal.node.modules.time_series.labels import Filter, Labels, parse_filters
from shoal.node.modules.time_series.options import Options, wrong_arity
from shoal.node.modules.time_series.range_query import RangeParser, RangeQuery
from shoal.node.modules.time_series.ranges import read_for_group, read_range, reduced
from shoal.node.modules.time_series.replies import encode_samples, series_reply
from shoal.node.modules.time_series.series import Series, SeriesIndex
from shoal.plugin import Answers, Call, CommandError, Reply, SetReply, ShardQuery, encode_reply

MAX_SELECTED_LABELS = 50
FREE_NAME_BYTES = 2048
MAX_NAME_BYTES = 64 << 20
"""The names of SELECTED_LABELS are repeated for each series. Beyond the first size, they count together."""
_AFTER_SELECTED_LABELS = frozenset(
    b"WITHLABELS AGGREGATION GROUPBY REDUCE FILTER FILTER_BY_VALUE FILTER_BY_TS COUNT ALIGN LATEST".split()
)


def _matching(
    call: Call, filters: Sequence[Filter], shown: Sequence[bytes] = ()
) -> list[tuple[bytes, Series]]:
    """Return this node's series that pass the filters, ordered by key.

    `shown` has the names of SELECTED_LABELS. Raises CommandError if they would make the reply too large,
    or if the client may not read one of the series.
    """
    db = call.db
    allows = call.key_filter()
    keys = db.use_index(SeriesIndex).matching(filters)
    if shown and len(keys) * (sum(map(len, shown)) - FREE_NAME_BYTES) > MAX_NAME_BYTES:
        raise CommandError("ERR TSDB: SELECTED_LABELS would add too much to the reply")
    if allows is not None:
        call.require_keys(key for key in keys if db.is_visible(key) and db.peek(key) is not None)
    allowed = keys if allows is None else filter(allows, keys)
    touch = db.touch
    # The index may still have a key that has expired. `touch` gives None for that.
    return [(key, series) for key in allowed if type(series := touch(key)) is Series]


def _ask_shards(
    call: Call, command: Sequence[bytes], part: Callable[[], list[Any]], reply: Callable[[list[Any]], Reply]
) -> Reply:
    """Run `command` on every shard, and build the reply from their merged rows.

    `part` returns one shard's rows in the order of their keys, and `reply` gets all rows in that order.
    """

    def merge(answers: Answers) -> Reply:
        return reply(sorted(chain.from_iterable(answers), key=itemgetter(0)))

    return call.ask_shards(ShardQuery(command, part, merge))


_FILTERS = ParseCache(parse_filters)


def query_index(call: Call, *words: bytes) -> Reply:
    """TS.QUERYINDEX: return the matching keys of all shards."""
    filters = _FILTERS[words]
    if not call.is_clustered:
        return SetReply([key for key, _ in _matching(call, filters)])
    return call.ask_shards(
        ShardQuery(
            command=(b"TS.QUERYINDEX", *words),
            part=lambda: [key for key, _ in _matching(call, filters)],
            merge=lambda answers: SetReply(sorted(chain.from_iterable(answers))),
        )
    )


# --- labels in replies ---------------------------------------------------------------------------------


class ShownLabels(NamedTuple):
    """The labels that a reply shows: all with WITHLABELS, or the `names` of SELECTED_LABELS."""

    has_all: bool
    names: Sequence[bytes]

    def of(self, labels: Labels) -> Sequence[tuple[bytes, bytes | None]]:
        """Select from a series' labels. Names match in any case, and a missing label has the value None."""
        if not self.names:
            return labels if self.has_all else ()
        found = {}
        for label in reversed(labels):
            found[label[0].lower()] = label
        return [found.get(name.lower(), (name, None)) for name in self.names]


_ALL_LABELS = ShownLabels(True, ())
_NO_LABELS = ShownLabels(False, ())


def _parse_shown_labels(options: Options) -> ShownLabels:
    """Parse WITHLABELS, or the names after SELECTED_LABELS up to the next keyword."""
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


def _parse_get(words: Sequence[bytes]) -> tuple[ShownLabels, Sequence[Filter], bool]:
    """Parse TS.MGET into the labels to show, the filters, and whether it has LATEST."""
    options = Options("ts.mget", words)
    if b"FILTER" not in options:
        raise wrong_arity(options.command)
    return _parse_shown_labels(options), parse_filters(options.after(b"FILTER")), b"LATEST" in options


_GETS = ParseCache(_parse_get)


def get_many(call: Call, *words: bytes) -> Reply:
    shown, filters, has_latest = _GETS[words]
    if not call.is_clustered:
        return _last_samples_reply(call, _last_samples(call, shown, filters, has_latest))
    part = partial(_last_samples, call, shown, filters, has_latest)
    return _ask_shards(call, (b"TS.MGET", *words), part, partial(_last_samples_reply, call))


def _last_samples(call: Call, shown: ShownLabels, filters: Sequence[Filter], has_latest: bool) -> list[Any]:
    """Return this shard's rows for TS.MGET: a key, its shown labels, and its last sample or None."""
    rows = []
    for key, series in _matching(call, filters, shown.names):
        # For the destination of a compaction rule, LATEST reports the bucket that its source has not closed
        # yet.
        latest = open_bucket(call.db, series) if has_latest else None
        labels = () if shown is _NO_LABELS else shown.of(series.labels)
        rows.append((key, labels, latest or series.timeline.tail.last_sample()))
    return rows


def _last_samples_reply(call: Call, rows: list[Any]) -> Reply:
    resp = call.protocol
    return series_reply(resp, rows, sample_text_loops.frame_last_samples(rows, resp))


# --- TS.MRANGE and TS.MREVRANGE ------------------------------------------------------------------------


class Grouping(NamedTuple):
    label: bytes
    reducer: bytes


class _RangesParser(RangeParser):
    """Also parses and caches the options that select and group the series."""

    def __init__(self, command: str, *, is_reversed: bool) -> None:
        super().__init__(command, is_reversed=is_reversed)
        self.selections = ParseCache(self._selection)

    def _selection(self, words: tuple[bytes, ...]) -> tuple[ShownLabels, Sequence[Filter], Grouping | None]:
        """Return the labels to show, the filters and the grouping. Only the last comes from GROUPBY on."""
        everything = Options(self.command, words)
        options = Options(self.command, _BEFORE_GROUPBY[words])
        if b"FILTER" not in everything:
            raise CommandError("ERR TSDB: missing FILTER argument")
        shown = _parse_shown_labels(options)
        if b"FILTER" not in options:
            raise CommandError("ERR TSDB: GROUPBY should always come after filter")
        if not options.after(b"FILTER"):
            raise CommandError("ERR TSDB: missing labels for filter argument")
        return shown, parse_filters(options.after(b"FILTER")), _parse_grouping(everything)


_BEFORE_GROUPBY = ParseCache(lambda words: tuple(takewhile(lambda word: word.upper() != b"GROUPBY", words)))
_MRANGE = _RangesParser("ts.mrange", is_reversed=False)
_MREVRANGE = _RangesParser("ts.mrevrange", is_reversed=True)


def range_of_many(call: Call, *words: bytes) -> Reply:
    return _ranges(call, _MRANGE, words)


def reversed_range_of_many(call: Call, *words: bytes) -> Reply:
    return _ranges(call, _MREVRANGE, words)


def _ranges(call: Call, parser: _RangesParser, words: tuple[bytes, ...]) -> Reply:
    """Run TS.MRANGE or TS.MREVRANGE. Each shard reads its series, and this node groups them if asked to."""
    options = words[2:]
    query = parser.parse(words[0], words[1], _BEFORE_GROUPBY[options])
    shown, filters, grouping = parser.selections[options]
    if grouping and query.aggregation and len(query.aggregation.kinds) > 1:
        raise CommandError("ERR TSDB: GROUPBY is not allowed when multiple aggregators are specified")

    # For a reversed GROUPBY, Redis fills each series' buckets in rising order. `read_for_group` does too.
    read = read_for_group if grouping is not None and query.is_reversed else read_range

    def part() -> list[Any]:
        """Return this shard's rows. With GROUPBY, the value of that label stands in place of the labels."""
        rows = []
        empty_buckets = EmptyBuckets()
        for key, series in _matching(call, filters, shown.names):
            labels = shown.of(series.labels) if grouping is None else _group_of(series, grouping)
            if labels is not None:
                times, values = read(call.db, series, query, empty_buckets)
                rows.append((key, labels, times, values))
        return rows

    def reply(rows: list[Any]) -> Reply:
        if grouping is None:
            return _by_series(call, rows, query)
        return _by_group(call, rows, query, grouping, shown)

    if not call.is_clustered:
        return reply(part())
    command = parser.command.upper().encode(), *words
    return _ask_shards(call, command, lambda: _packed(part()), lambda rows: reply(_unpacked(rows)))


def _packed(rows: list[Any]) -> list[Any]:
    """Turn the arrays in the rows into bytes, which can travel between nodes."""
    return [(key, labels, times.tobytes(), values.tobytes()) for key, labels, times, values in rows]


def _unpacked(rows: list[Any]) -> list[Any]:
    return [(key, labels, array("Q", times), array("d", values)) for key, labels, times, values in rows]


def _parse_grouping(options: Options) -> Grouping | None:
    """Parse `GROUPBY label REDUCE reducer`, which must end the command. Returns None without it."""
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
    """Return the series' value of the label that GROUPBY names, or None if it lacks the label."""
    for name, value in series.labels:
        if name == grouping.label:
            return value
    return None


def _by_series(call: Call, rows: list[Any], query: RangeQuery) -> Reply:
    """Build the reply with one entry for each series. In RESP3, each also names the aggregators."""
    resp = call.protocol
    samples = [encode_samples(times, values, resp) for _, _, times, values in rows]
    if resp != 3:
        return series_reply(resp, rows, samples)
    names = [bucket_loops.AGGREGATORS[kind] for kind in query.aggregation.kinds] if query.aggregation else []
    aggregators = encode_reply({b"aggregators": names}, resp)
    return series_reply(resp, rows, [aggregators + each for each in samples], elements_after_labels=2)


def _by_group(
    call: Call, rows: list[Any], query: RangeQuery, grouping: Grouping, shown: ShownLabels
) -> Reply:
    """Build the reply for GROUPBY: for each value of the label, one series reduced from all that have it."""
    groups: dict[bytes, list[Any]] = {}
    for row in rows:
        groups.setdefault(row[1], []).append(row)
    names_and_labels = []
    after_labels = []
    kind = bucket_loops.AGGREGATORS.index(grouping.reducer)
    resp = call.protocol
    for value, members in sorted(groups.items()):
        keys, _, all_times, all_values = zip(*members, strict=True)
        labels: Labels = (
            (grouping.label, value),
            (b"__reducer__", grouping.reducer),
            (b"__source__", b",".join(keys)),
        )
        metadata = b""
        if resp == 3:
            metadata = encode_reply({b"reducers": [grouping.reducer]}, resp)
            metadata += encode_reply({b"sources": keys}, resp)
            # The metadata has the reducer and the sources, so WITHLABELS does not repeat them.
            labels = labels[:1] if shown.has_all else labels
        times = array("Q", b"".join(all_times))
        values = array("d", b"".join(all_values))
        names_and_labels.append((b"%b=%b" % labels[0], shown.of(labels)))
        after_labels.append(metadata + encode_samples(*reduced(times, values, kind, query), resp))
    return series_reply(resp, names_and_labels, after_labels, elements_after_labels=3 if resp == 3 else 1)
