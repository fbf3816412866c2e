"""FT.SEARCH. Each shard finds its best rows, and the node that was asked merges them into one page."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import lru_cache
from math import inf, isnan
from typing import Any, TypeAlias

import numpy as np

from shoal.node.modules.search.declarations import MAX_AGGREGATE_MEMORY
from shoal.node.modules.search.definition import NUMERIC
from shoal.node.modules.search.documents import read_document, source_of, stored_document
from shoal.node.modules.search.index.parts import Ids, Mask
from shoal.node.modules.search.index.search_index import SearchIndex
from shoal.node.modules.search.matching import Matches, QueryRequest, find_matches
from shoal.node.modules.search.options import (
    COMMON_READERS,
    COMMON_SWITCHES,
    Options,
    Readers,
    read_aliased,
    read_limit,
)
from shoal.node.modules.search.query.nodes import Node, Range
from shoal.node.modules.search.query.parser import circle
from shoal.node.modules.search.query.progress import FIRST_BATCH
from shoal.node.modules.search.ranking import Heats, first_by_number, first_by_value, ranks_of
from shoal.node.modules.search.row_limits import search_limit
from shoal.node.modules.search.words import Words, exact, rounded, shown, to_number
from shoal.plugin import Call, CommandError, Reply

Part: TypeAlias = list[Any]
"""What one shard has found: the number of its matches, and its best rows in order."""
Row: TypeAlias = Sequence[Any]
KEY, SCORE, SORT_VALUE, SERIAL, DISTANCE, PAYLOAD, CONTENT = range(7)
"""The columns of a row. `CONTENT` has alternating names and values."""

MAX_FILTERS, MAX_RETURNED = 4096, 50_000

_KEY_NAME = b"__key"
_ROWS_PER_CHECK = 64
_MAX_CACHED_BYTES = 1024
_MAX_RANKED = 10_000
"""Up to this many distinct strings are sorted, so that numpy can compare their ranks."""
_FIELD_BYTES = 16
_TOO_LARGE = "The fields of RETURN need more memory than search-max-aggregate-memory allows"


class SearchOptions(Options):
    offset, limit, has_limit = 0, 10, False
    sort_by: bytes | None = None
    is_descending = False
    returned: list[tuple[bytes, bytes]] | None = None
    """Each path and its name, or None for the whole document."""
    filters: tuple[Node, ...] = ()
    no_content = with_scores = with_payloads = with_sort_keys = with_count = False

    def read_limit(self, words: Words) -> None:
        self.offset, self.limit = read_limit(words)
        self.has_limit = True

    def read_sort(self, words: Words) -> None:
        if not words:
            raise CommandError("Bad SORTBY arguments")
        if self.sort_by is not None:
            raise CommandError("Multiple SORTBY steps are not allowed")
        self.sort_by = words.take("SORTBY").removeprefix(b"@")
        self.is_descending = not words.skip(b"ASC") and words.skip(b"DESC")

    def read_returned(self, words: Words) -> None:
        self.returned = self.returned or []
        self.returned += read_aliased(words, "RETURN")
        self.no_content |= not self.returned
        if len(self.returned) > MAX_RETURNED:
            raise CommandError(f"RETURN has more than {MAX_RETURNED} fields")

    def read_filter(self, words: Words) -> None:
        field, low, high = words.take("FILTER"), words.take("FILTER"), words.take("FILTER")
        lowest, highest = to_number(low.removeprefix(b"(")), to_number(high.removeprefix(b"("))
        if lowest is None or highest is None:
            raise CommandError(
                f"Bad lower range: {shown(low)}" if lowest is None else f"Bad upper range: {shown(high)}"
            )
        self._add_filter(Range(field, lowest, highest, low.startswith(b"("), high.startswith(b"(")))

    def read_geo_filter(self, words: Words) -> None:
        field, (longitude, latitude, radius) = words.take("GEOFILTER"), map(words.number, ["GEOFILTER"] * 3)
        self._add_filter(circle(field, longitude, latitude, radius, words.take("GEOFILTER")))

    def _add_filter(self, node: Node) -> None:
        if len(self.filters) == MAX_FILTERS:
            raise CommandError(f"The query has more than {MAX_FILTERS} filters")
        self.filters += (node,)


_READERS: Readers = {
    **COMMON_READERS,
    b"LIMIT": SearchOptions.read_limit,
    b"SORTBY": SearchOptions.read_sort,
    b"RETURN": SearchOptions.read_returned,
    b"FILTER": SearchOptions.read_filter,
    b"GEOFILTER": SearchOptions.read_geo_filter,
}
_SWITCHES = {
    **COMMON_SWITCHES,
    b"NOCONTENT": "no_content",
    b"WITHSCORES": "with_scores",
    b"WITHPAYLOADS": "with_payloads",
    b"WITHSORTKEYS": "with_sort_keys",
    b"WITHCOUNT": "with_count",  # the count is always exact
    b"WITHOUTCOUNT": "with_count",
}


def _parse_options(*parts: tuple[bytes, ...]) -> SearchOptions:
    """No option may span two parts."""
    options = SearchOptions()
    for words in parts:
        options.read(Words(words), _READERS, _SWITCHES)
    return options


_usual_options = lru_cache(256)(_parse_options)
"""An application sends many queries with the same few options. Nothing changes them once they are read."""


def _are_few(words: tuple[bytes, ...]) -> bool:
    return len(words) < 100 and sum(map(len, words)) <= _MAX_CACHED_BYTES


def _options_of(words: tuple[bytes, ...]) -> SearchOptions:
    """PARAMS differs from query to query, but the options around it do not."""
    if b"PARAMS" not in words:
        return _usual_options(words) if _are_few(words) else _parse_options(words)
    start, options = words.index(b"PARAMS"), SearchOptions()
    rest = Words(words[start + 1 :])
    with suppress(CommandError):  # the word may be the argument of another option
        options.read_parameters(rest)
        before, after = words[:start], words[start + 1 + rest.position :]
        if _are_few(before + after) and not (usual := _usual_options(before, after)).parameters:
            vars(options).update(vars(usual))
            return options
    return _parse_options(words)


class Search(QueryRequest):
    _heats: Heats | None = None

    def __init__(self, call: Call, name: bytes, words: Sequence[bytes]) -> None:
        """`words` are the query and the options."""
        if not words:
            raise CommandError("No query string provided")
        options = self.options = _options_of(tuple(words[1:]))
        super().__init__(call, name, words[0], options)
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

    # --- on each shard -----------------------------------------------------------------------------

    def part(self, call: Call) -> Part:
        options = self.options
        wanted = options.offset + self.limit if self.limit else 0
        needs_scores = wanted > 0 and (options.with_scores or options.sort_by is None)
        is_clustered = call.is_clustered
        matches = find_matches(call, self, options, needs_scores)
        total, skipped = len(matches.ids), 0 if is_clustered else options.offset
        if self.nearest is not None and is_clustered:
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
        payloads, contents = self._contents(call, keys, distances, skipped)
        rows = zip(
            keys, scores, sort_values, serials[positions].tolist(), nearness, payloads, contents, strict=True
        )
        return [total, list(rows)]

    def _first(self, call: Call, matches: Matches, serials: Ids, count: int) -> tuple[Ids, list[Any]]:
        """Return the positions of the best matches, and the values by which they are sorted."""
        name, ids, index = self.options.sort_by, matches.ids, matches.index
        if name is None:
            scores = matches.scores
            positions = first_by_number(-scores if isinstance(scores, np.ndarray) else None, serials, count)
            return positions, [None] * len(positions)
        if name in index.numbers or name in self.distance_names:
            numbers = index.numbers[name].firsts[ids] if name in index.numbers else matches.distances[name]
            positions = first_by_number(-numbers if self.options.is_descending else numbers, serials, count)
            return positions, [number if number == number else None for number in numbers[positions].tolist()]
        sort_values, is_descending = index.sort_values.get(name), self.options.is_descending
        if (
            sort_values is not None
            and len(ids) > FIRST_BATCH
            and sort_values.distinct_count <= min(len(ids), _MAX_RANKED)
        ):
            codes, texts = sort_values.coded(ids)
            positions = first_by_number(ranks_of(texts, is_descending)[codes], serials, count)
            return positions, sort_values.of(ids[positions])
        among = np.arange(len(ids))
        if len(ids) > FIRST_BATCH and count < FIRST_BATCH:
            among = self._finalists(call, index, ids, name, count).nonzero()[0]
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
            return index.sort_values[name].of(ids)
        field, values = self.definition.by_name[name], list[Any]()
        for number, key in enumerate(map(index.keys.__getitem__, ids.tolist())):
            if number % _ROWS_PER_CHECK == 0:
                self.check()
            text = stored_document(call.db, key).text(field.path, False)
            values.append(to_number(text) if text is not None and field.kind == NUMERIC else text)
        return values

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
            hashes = map(db.read_hash, keys[skipped:])
            contents[skipped:] = [[] if each is None else list(each.flattened()) for each in hashes]
            return payloads, contents
        returned, as_array = self._returned(distances), self.dialect >= 3
        hidden = definition.hidden_fields
        returned = [each for each in returned if each[1] not in hidden]
        needs_documents = is_whole or bool(returned) or options.with_payloads
        room = MAX_AGGREGATE_MEMORY(call) or inf  # RETURN can name one large field many times
        for number in range(skipped, len(keys)):
            if number % _ROWS_PER_CHECK == _ROWS_PER_CHECK - 1:
                self.check()
            content = contents[number] = []
            for name, column in distances.items():
                if not isnan(column[number]):
                    content += name, rounded(column[number])
            document = read_document(db, keys[number], is_json) if needs_documents else None
            if document is None:
                continue
            for name, path, is_numeric in returned:
                text = document.text(path, as_array)
                if text is None and path == _KEY_NAME:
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

    def _returned(self, distances: dict[bytes, Any]) -> list[tuple[bytes, bytes, bool]]:
        """Return the name and path of each field to show, and if it is a number. Drops unwanted distances."""
        options, fields = self.options, self.definition.by_name
        wanted = options.returned
        if wanted is None:
            sort_by = options.sort_by
            wanted = [(sort_by, sort_by)] if self.definition.is_json and sort_by in fields and sort_by else []
        else:
            for name in distances.keys() - {path for path, _ in wanted}:
                del distances[name]
        result = {}
        for path, name in wanted:
            if path not in distances and (source := source_of(self.definition, path)):
                result[name] = name, *source
            elif path == _KEY_NAME:
                result[name] = name, path, False
        return list(result.values())

    # --- on the node that was asked ----------------------------------------------------------------

    def merge(self, call: Call, parts: Sequence[Part]) -> Reply:
        options = self.options
        total, rows = parts[0] if len(parts) == 1 else self._merged(parts)
        page = rows[options.offset : options.offset + self.limit]
        if call.protocol == 3:
            return result_map(total, list(map(self._result_map, page)))
        reply: list[Reply] = [total]
        for row in page:
            reply.append(row[KEY])
            if options.with_scores:
                reply.append(row[SCORE])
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
            result[b"score"] = row[SCORE]
        if options.with_payloads:
            result[b"payload"] = row[PAYLOAD]
        if options.with_sort_keys:
            result[b"sortkey"] = _sort_key(row[SORT_VALUE])
        if not options.no_content:
            content = iter(row[CONTENT])
            result[b"extra_attributes"] = dict(zip(content, content, strict=True))
        result[b"values"] = []
        return result


def result_map(total: int, results: Reply) -> dict[bytes, Reply]:
    """Return the reply to a query in RESP3."""
    return {
        b"attributes": [],
        b"total_results": total,
        b"format": b"STRING",
        b"results": results,
        b"warning": [],
    }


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
