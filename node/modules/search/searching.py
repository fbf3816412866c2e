"""FT.SEARCH. Each shard finds its best rows, and the node that was asked merges them into one page."""

from __future__ import annotations

from collections.abc import Sequence
from math import inf, isnan
from typing import Any, TypeAlias

import numpy as np

from shoal.node.modules.parse_cache import MAX_BYTES
from shoal.node.modules.search.declarations import MAX_AGGREGATE_MEMORY
from shoal.node.modules.search.documents import JsonDocument, read_document, stored_document
from shoal.node.modules.search.index.parts import Ids, Mask
from shoal.node.modules.search.index.search_index import SearchIndex
from shoal.node.modules.search.matching import Matches, QueryRequest, find_matches
from shoal.node.modules.search.query.progress import FIRST_BATCH
from shoal.node.modules.search.rows.layout import KEY_NAME, Layout
from shoal.node.modules.search.rows.ranking import Heats, first_by_number, first_by_value, ranks_of
from shoal.node.modules.search.rows.row_limits import search_limit
from shoal.node.modules.search.schema.catalog import is_spread
from shoal.node.modules.search.schema.definition import NUMERIC
from shoal.node.modules.search.search_options import options_of
from shoal.node.modules.search.showing.expanding import check_expandable, expanded
from shoal.node.modules.search.showing.explaining import as_statuses, explanations
from shoal.node.modules.search.showing.highlighting import Highlighter, Styled, styled_fields
from shoal.node.modules.search.words import exact, rounded, shown, to_number
from shoal.plugin import Call, CommandError, Reply

Part: TypeAlias = list[Any]
"""What one shard has found: the number of its matches, and its best rows in order."""
Row: TypeAlias = Sequence[Any]
KEY, SCORE, SORT_VALUE, SERIAL, DISTANCE, PAYLOAD, CONTENT, EXPLANATION = range(8)
"""The columns of a row. `CONTENT` has alternating names and values. Only EXPLAINSCORE adds the last."""

_ROWS_PER_CHECK = 64
_MAX_RANKED = 10_000
"""Up to this many distinct strings are sorted, so that numpy can compare their ranks."""
_FIELD_BYTES = 16
_TOO_LARGE = "The fields of RETURN need more memory than search-max-aggregate-memory allows"


class Search(QueryRequest):
    _heats: Heats | None = None
    _styled: Styled | None = None

    def __init__(self, call: Call, name: bytes, words: Sequence[bytes]) -> None:
        """`words` are the query and the options."""
        if not words:
            raise CommandError("No query string provided")
        options, parameters = options_of(tuple(words[1:]))
        self.options = options
        super().__init__(call, name, words[0], options, None, parameters)
        self.limit = search_limit(call, options.offset, options.limit, is_given=options.has_limit)
        if options.filters:
            self.add_filters(list(options.filters))
        sort_by = options.sort_by
        if (
            sort_by is not None
            and sort_by not in self.definition.by_name
            and sort_by not in self.distance_names
        ):
            raise CommandError(f"Property `{shown(sort_by)}` not loaded nor in schema")
        if options.explains_scores and not options.with_scores:
            raise CommandError("EXPLAINSCORE must be accompanied with WITHSCORES")
        if options.expands_json:
            check_expandable(call, self.definition)
        self._as_arrays = self.definition.is_json and (self.dialect >= 3 or options.expands_json)
        if options.styles is not None and not options.no_content:
            self._styled = styled_fields(self.definition, options.styles, options.returned)

    # --- on each shard -----------------------------------------------------------------------------

    def part(self, call: Call) -> Part:
        options = self.options
        wanted = options.offset + self.limit if self.limit else 0
        needs_scores = wanted > 0 and (options.with_scores or options.sort_by is None)
        has_shards = is_spread(call)
        matches = find_matches(call, self, options, needs_scores)
        total, skipped = len(matches.ids), 0 if has_shards else options.offset
        if self.nearest is not None and has_shards:
            wanted = total  # only the merge knows which of them are among the nearest
        if not total or not wanted:
            return [total, []]
        serials = matches.index.serials[matches.ids]
        positions, sort_values = self._first(
            call, matches, -serials if options.is_descending else serials, wanted
        )
        ids, count = matches.ids[positions], len(positions)
        keys = list(map(matches.index.keys.__getitem__, ids.tolist()))
        scores = (
            matches.scores[positions].tolist()
            if isinstance(matches.scores, np.ndarray)
            else [float(matches.scores)] * count
        )
        distances = {name: column[positions].tolist() for name, column in matches.distances.items()}
        nearness = distances[self.distance_names[-1]] if self.nearest else [None] * count
        columns = [keys, scores, sort_values, serials[positions].tolist(), nearness]
        explained = (
            [explanations(self, options, matches.index, ids, scores)] if options.explains_scores else []
        )
        highlighter = Highlighter(self, options, matches.index, ids, self._styled) if self._styled else None
        payloads, contents = self._contents(call, keys, distances, skipped)
        if highlighter is not None:
            highlighter.apply(keys, contents, self._as_arrays)
        if options.sort_by is not None and options.returned is None:
            self._lead_with(options.sort_by, sort_values, contents)
        if options.styles is not None and options.styles.named:
            contents = [content and _ordered(content, options.styles.named) for content in contents]
        return [total, list(zip(*columns, payloads, contents, *explained, strict=True))]

    def _lead_with(self, name: bytes, values: list[Any], contents: list[list[bytes] | None]) -> None:
        """Put the field of SORTBY right after each row's distances. A hash also gets it by its AS name."""
        field = self.definition.by_name.get(name)
        if field is None or self.definition.is_json:
            return
        for value, content in zip(values, contents, strict=True):
            if not content:
                continue
            names, place = content[::2], 0
            while place < len(content) and content[place] in self.distance_names:
                place += 2
            if name in names:
                start = 2 * names.index(name)
                content[place : start + 2] = content[start : start + 2] + content[place:start]
            elif value is not None and field.path in names:
                content[place:place] = name, value if isinstance(value, bytes) else exact(value)

    def _first(self, call: Call, matches: Matches, serials: Ids, count: int) -> tuple[Ids, list[Any]]:
        """Return the positions of the best matches, and the values by which they are sorted."""
        name, ids, index = self.options.sort_by, matches.ids, matches.index
        if name is None:
            scores = matches.scores
            positions = first_by_number(-scores if isinstance(scores, np.ndarray) else None, serials, count)
            return positions, [None] * len(positions)
        if name in index.numbers or name in self.distance_names:
            numbers = index.numbers[name].firsts[ids] if name in index.numbers else matches.distances[name]
            numbers = index.expiries.live_numbers(name, ids, call.now_ms, numbers)
            positions = first_by_number(-numbers if self.options.is_descending else numbers, serials, count)
            return positions, [number if number == number else None for number in numbers[positions].tolist()]
        sort_values, is_descending = index.sort_values.get(name), self.options.is_descending
        if (
            sort_values is not None
            and len(ids) > FIRST_BATCH
            and name not in index.expiries.counts
            and sort_values.distinct_count <= min(len(ids), _MAX_RANKED)
        ):
            codes, texts = sort_values.coded(ids)
            positions = first_by_number(ranks_of(texts, is_descending)[codes], serials, count)
            return positions, sort_values.of(ids[positions])
        among = np.arange(len(ids))
        if len(ids) > FIRST_BATCH and count < FIRST_BATCH:
            is_kept = index.expiries.ended(name, ids, call.now_ms)  # their places in earlier heats are void
            if len(live := (~is_kept).nonzero()[0]):
                is_kept[live] = self._finalists(call, index, ids[live], name, count)
            among = is_kept.nonzero()[0]
        values = self._sort_values(call, index, ids[among], name)
        positions = first_by_value(values, serials[among], count, is_descending)
        return among[positions], list(map(values.__getitem__, positions.tolist()))

    def _finalists(self, call: Call, index: SearchIndex, ids: Ids, name: bytes, count: int) -> Mask:
        def places(some: Ids) -> Ids:
            serials, is_descending = index.serials[some], self.options.is_descending
            values = self._sort_values(call, index, some, name)
            return heats.run(values, -serials if is_descending else serials, is_descending)

        heats = self._heats = self._heats or Heats(count)
        return heats.finalists(self.progress.for_documents(Heats, index, ids, places), count)

    def _sort_values(self, call: Call, index: SearchIndex, ids: Ids, name: bytes) -> list[Any]:
        if name in index.sort_values:
            return index.expiries.live_values(name, ids, call.now_ms, index.sort_values[name].of(ids))
        field, values = self.definition.by_name[name], list[Any]()
        for number, key in enumerate(map(index.keys.__getitem__, ids.tolist())):
            if number % _ROWS_PER_CHECK == 0:
                self.check()
            document = stored_document(call.db, key)
            text = document.text(field.path, False)
            if self._as_arrays and isinstance(document, JsonDocument) and text and text.startswith(b"["):
                first, _ = document.head(field.path)
                text = exact(first) if isinstance(first, float) else first
            values.append(to_number(text) if text is not None and field.kind == NUMERIC else text)
        return index.expiries.live_values(name, ids, call.now_ms, values)

    def _contents(
        self, call: Call, keys: list[bytes], distances: dict[bytes, list[float]], skipped: int
    ) -> tuple[list[bytes | None], list[list[bytes] | None]]:
        """Read the payloads and contents of all but the first keys."""
        options, definition = self.options, self.definition
        payloads: list[bytes | None] = [None] * len(keys)
        contents: list[list[bytes] | None] = [None] * len(keys)
        if options.no_content and not options.with_payloads:
            return payloads, contents
        db, is_json, is_whole = call.db, definition.is_json, options.returned is None
        is_plain = is_whole and not (is_json or distances) and not definition.hidden_fields
        if is_plain and len(keys) <= _ROWS_PER_CHECK:  # the usual page
            hashes = map(db.view_hash, keys[skipped:])
            contents[skipped:] = [[] if each is None else list(each.flattened()) for each in hashes]
            return payloads, contents
        layout, hidden = self._layout(), definition.hidden_fields
        returned, as_array = layout.fields, self._as_arrays
        needs_documents = is_whole or bool(returned) or options.with_payloads
        room = MAX_AGGREGATE_MEMORY(call) or inf  # RETURN can name one large field many times
        for number in range(skipped, len(keys)):
            if number % _ROWS_PER_CHECK == _ROWS_PER_CHECK - 1:
                self.check()
            content = contents[number] = []
            for name in layout.distances:
                if not isnan(distance := distances[name][number]):
                    content += name, (exact if options.expands_json else rounded)(distance)
            document = read_document(db, keys[number], is_json) if needs_documents else None
            if document is None:
                continue
            for name, path, is_numeric in returned:
                text = document.text(path, as_array)
                if text is None and path == KEY_NAME:
                    text = keys[number]
                elif text is not None and is_numeric and not text.isdigit():
                    text = _normalized(text)
                size = 0 if text is None else _FIELD_BYTES + len(name) + len(text)
                self.budget.spend(1, size)
                if (room := room - size) < 0:
                    raise CommandError(_TOO_LARGE)
                if text is not None:
                    content += name, text
            if is_whole:
                content += _without(hidden, document.everything(as_array))
            if definition.payload_field is not None:
                payloads[number] = document.text(definition.payload_field, False)
        return payloads, contents

    def _layout(self) -> Layout:
        options, layout = self.options, self.options.layout
        if layout is None or not layout.is_for(self.definition, self.distance_names):
            layout = Layout(self.definition, self.distance_names, options.returned, options.sort_by)
            if sum(map(len, self.distance_names)) <= MAX_BYTES:
                options.layout = layout
        return layout

    # --- on the node that was asked ----------------------------------------------------------------

    def merge(self, call: Call, parts: Sequence[Part]) -> Reply:
        options = self.options
        total, rows = parts[0] if len(parts) == 1 else self._merged(parts)
        page = rows[options.offset : options.offset + self.limit]
        if options.expands_json:
            self.limit_time(call, self.timeout_ms * 1_000_000)  # the wait for the shards does not count
        if call.protocol == 3:
            results = result_map(total, list(map(self._result_map, page)))
            return results | {b"format": b"EXPAND"} if options.expands_json else results
        reply: list[Reply] = [total]
        for row in page:
            reply.append(row[KEY])
            if options.with_scores:
                reply.append(_explained(row) if options.explains_scores else row[SCORE])
            if options.with_payloads:
                reply.append(row[PAYLOAD])
            if options.with_sort_keys:
                reply.append(_sort_key(row[SORT_VALUE]))
            if not options.no_content:
                reply.append(row[CONTENT])
        return reply

    def _merged(self, parts: Sequence[Part]) -> tuple[int, list[Row]]:
        """The order agrees with that within each part, so that pages neither overlap nor leave gaps."""
        total, rows = sum(part[0] for part in parts), [row for part in parts for row in part[1]]
        if self.nearest is not None:
            rows = sorted(rows, key=lambda row: (row[DISTANCE], row[KEY]))[: self.nearest.count]
            total = len(rows)
        is_descending = self.options.is_descending
        rows.sort(key=lambda row: (row[SERIAL], row[KEY]), reverse=is_descending)
        if self.options.sort_by is None:
            return total, sorted(rows, key=lambda row: -row[SCORE])
        present = [row for row in rows if row[SORT_VALUE] is not None]
        present.sort(key=lambda row: row[SORT_VALUE], reverse=is_descending)
        return total, present + [row for row in rows if row[SORT_VALUE] is None]

    def _result_map(self, row: Row) -> Reply:
        options = self.options
        result = {b"id": row[KEY]}
        if options.with_scores:
            result[b"score"] = _explained(row) if options.explains_scores else row[SCORE]
        if options.with_payloads:
            result[b"payload"] = row[PAYLOAD]
        if options.with_sort_keys:
            result[b"sortkey"] = _sort_key(row[SORT_VALUE])
        if not options.no_content:
            content = iter(row[CONTENT])
            fields = result[b"extra_attributes"] = dict(zip(content, content, strict=True))
            if options.expands_json:
                fields |= self._expanded(fields)
        result[b"values"] = []
        return result

    def _expanded(self, fields: dict[bytes, bytes]) -> dict[bytes, Reply]:
        keys = [name for path, name in self.options.returned or () if path == KEY_NAME]
        return {
            name: float(text) if name in self.distance_names else expanded(text, self.budget)
            for name, text in fields.items()
            if name not in keys
        }


def result_map(total: int, results: Reply) -> dict[bytes, Reply]:
    """Return the reply to a query in RESP3."""
    return {
        b"attributes": [],
        b"total_results": total,
        b"format": b"STRING",
        b"results": results,
        b"warning": [],
    }


def _explained(row: Row) -> Reply:
    return [row[SCORE], as_statuses(row[EXPLANATION])]


def _ordered(content: list[bytes], places: dict[bytes, int]) -> list[bytes]:
    """Move the fields that have a place to the front of alternating names and values."""
    starts = sorted(range(0, len(content), 2), key=lambda start: places.get(content[start], inf))
    return [each for start in starts for each in content[start : start + 2]]


def _without(hidden: list[bytes], content: list[bytes]) -> list[bytes]:
    """Remove fields from alternating names and values."""
    for name in hidden:
        if name in (names := content[::2]):
            start = 2 * names.index(name)
            del content[start : start + 2]
    return content


def _normalized(text: bytes) -> bytes:
    number = to_number(text)
    return text if number is None else exact(number)


def _sort_key(value: bytes | float | None) -> bytes | None:
    return None if value is None else b"$" + value if isinstance(value, bytes) else b"#%.17g" % value
