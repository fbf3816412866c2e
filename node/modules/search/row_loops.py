# cython: annotation_typing=False
"""Reads the fields that the rows of FT.SEARCH show, and turns the columns of any query into rows.

A `Layout` (`rows/layout.py`) says which fields and vector distances a row shows. An aggregation's column is a
list, a numpy array with NaN for null, or dictionary-encoded strings with `codes` and `texts`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from numpy import ndarray

from shoal.node.modules.search.aggregation.values import VALUE_BYTES, Value, as_reply, size_of
from shoal.node.modules.search.documents import read_document
from shoal.node.modules.search.rows.layout import KEY_NAME, Layout
from shoal.node.modules.search.words import exact, rounded, to_number
from shoal.plugin import Budget, CommandError, Database

_ROWS_PER_CHECK = 64
_BYTES_PER_CHECK = 128 << 10
_FIELD_BYTES = 16
_FIELD_WORK = 64
_SMALL_INTEGERS = [b"%d" % each for each in range(1000)]
"""Most counts are among them."""
_TOO_LARGE = "The fields of RETURN need more memory than search-max-aggregate-memory allows"


def read_rows(
    db: Database,
    layout: Layout,
    keys: list[bytes],
    distances: dict[bytes, list[float]],
    as_array: bool,
    budget: Budget,
    max_bytes: int,
) -> tuple[list[Any], list[Any]]:
    """Return each key's payload, and its alternating names and values.

    `distances` has a value for each key. With `as_array`, a JSON path shows all its matches, as in dialect 3.
    RETURN can name one large field many times, so `max_bytes` limits its fields, unless it is 0.
    """
    payloads: list[Any] = [None] * len(keys)
    contents = []
    is_json = layout.is_json
    is_whole = layout.is_whole
    fields = layout.fields
    hidden = layout.hidden
    names = layout.distances
    payload_field = layout.payload_field
    view_hash = db.view_hash
    held = 0  # the bytes of all fields so far
    work = 0  # since the last check of the timeout
    for number, key in enumerate(keys):
        if (number + 1) % _ROWS_PER_CHECK == 0:
            budget.check()
        content: list[bytes] = []
        contents.append(content)
        for name in names:
            distance = distances[name][number]
            if distance == distance:  # NaN if that search has not found the document
                content += name, layout.show_distance(distance)
        if not layout.needs_documents:
            continue
        document: Any = read_document(db, key, True) if is_json else view_hash(key)
        if document is None:
            continue
        for name, path, is_numeric in fields:
            text = document.text(path, as_array) if is_json else document.get(path)
            if text is None and path == KEY_NAME:
                text = key
            elif text is not None and is_numeric and not text.isdigit():
                text = _normalized(text)
            size = 0 if text is None else _FIELD_BYTES + len(name) + len(text)
            held += size
            work += size + _FIELD_WORK
            if work > _BYTES_PER_CHECK:
                work = 0
                budget.check()
            if 0 < max_bytes < held:
                raise CommandError(_TOO_LARGE)
            if text is not None:
                content += name, text
        if is_whole:
            everything = document.everything(as_array) if is_json else document.flattened()
            content += _without(hidden, list(everything)) if hidden else everything
        if payload_field is not None:
            payloads[number] = document.text(payload_field, False) if is_json else document.get(payload_field)
    return payloads, contents


def _without(hidden: list[bytes], content: list[bytes]) -> list[bytes]:
    """Remove fields from alternating names and values."""
    for name in hidden:
        if name in (names := content[::2]):
            start = 2 * names.index(name)
            del content[start : start + 2]
    return content


def _normalized(text: bytes) -> bytes:
    """Print the text of a NUMERIC field in its canonical form. Text that is no number stays as it is."""
    number = to_number(text)
    return text if number is None else exact(number)


def lead_with(
    name: bytes, path: bytes, values: list[Any], contents: list[Any], distance_names: list[bytes]
) -> None:
    """Move the field of SORTBY right after the distances in each row's alternating names and values.

    If a row has it only under its `path`, the sort value is inserted under its `name` too.
    """
    for number, content in enumerate(contents):
        if not content:
            continue
        names = content[::2]
        place = 0
        value = values[number]
        while place < len(content) and content[place] in distance_names:
            place += 2
        if name in names:
            start = 2 * names.index(name)
            content[place : start + 2] = content[start : start + 2] + content[place:start]
        elif value is not None and path in names:
            content[place:place] = name, value if isinstance(value, bytes) else exact(value)


def as_map(content: list[bytes]) -> dict[bytes, Any]:
    """Turn alternating names and values into a dict."""
    fields = {}
    for place in range(0, len(content), 2):
        fields[content[place]] = content[place + 1]
    return fields


def result_array(total: int, columns: dict[bytes, Any], count: int) -> list[Any]:
    """Return a reply in RESP2: the total, and then the values of each of the `count` rows in turn."""
    return [total, *[column[number] for number in range(count) for column in columns.values()]]


def result_maps(columns: dict[bytes, Any], count: int) -> list[Any]:
    """Return the rows of a reply in RESP3."""
    rows = []
    for number in range(count):
        row = {name: column[number] for name, column in columns.items()}
        row[b"values"] = []
        rows.append(row)
    return rows


# --- the columns of an aggregation -----------------------------------------------------------------


def picked(values: Sequence[Any], positions: Iterable[int]) -> list[Any]:
    return [values[position] for position in positions]


def taken(columns: dict[bytes, Any], positions: Any) -> dict[bytes, Any]:
    """Return the rows at an array of positions."""
    result = {}
    listed = None
    for name, column in columns.items():
        if isinstance(column, list):
            listed = listed or positions.tolist()
            result[name] = picked(column, listed)
        else:
            result[name] = column[positions]
    return result


def values_of(column: Any) -> list[Value]:
    """Return a `Column` of `aggregation/batches.py` as a list."""
    if isinstance(column, list):
        return column
    if isinstance(column, ndarray):
        return [None if math.isnan(number) else number for number in column.tolist()]
    return picked(column.texts, column.codes.tolist())


def column_size(column: Any) -> int:
    """Return about how many bytes a column takes."""
    if isinstance(column, ndarray):
        return column.nbytes
    size = 0
    overhead = VALUE_BYTES
    for value in values_of(column):
        if type(value) is bytes:
            size += overhead + len(value)
        else:
            size += overhead if value is None else size_of(value)
    return size


def replies_of(column: Any) -> list[Any]:
    """Return the values of a column as a reply shows them."""
    if isinstance(column, ndarray):
        return _rounded_numbers(column.tolist())
    return [value if type(value) is bytes else as_reply(value) for value in values_of(column)]


def _rounded_numbers(numbers: list[float]) -> list[Any]:
    """Print each number, or give None for NaN."""
    texts: list[bytes | None] = []
    for value in numbers:
        number = value
        if 0 <= number < len(_SMALL_INTEGERS) and number % 1 == 0:
            texts.append(_SMALL_INTEGERS[int(number)])
        else:
            texts.append(rounded(value) if number == number else None)
    return texts


def field_maps(
    columns: dict[bytes, Any],
    count: int,
    places: dict[bytes, int],
    nullable: set[bytes],
    listed: Callable[[Any], list[Any]],
) -> list[dict[bytes, Any]]:
    """Return each row's fields, without hidden columns. Those that have `places` come last, in that order.

    `listed` converts a column to a list. A null is left out, unless its column is among the `nullable` ones.
    """
    rows: list[dict[bytes, Any]] = [{} for _ in range(count)]
    names = [name for name in columns if name not in places and not _is_hidden(name)]
    names += [name for name in places if name in columns]
    for name in names:
        shows_null = name in nullable
        for number, value in enumerate(listed(columns[name])):
            if value is not None or shows_null:
                rows[number][name] = value
    return rows


def _is_hidden(name: bytes) -> bool:
    """Whether a column is internal. A client cannot name one that begins with a zero byte."""
    return name.startswith(b"\0")
