"""The replies that hold samples and labels."""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Any

from msgspec import json

from shoal.node.modules.time_series.loops import sample_text_loops
from shoal.node.modules.time_series.timeline import Sample, Samples
from shoal.plugin import Call, Encodable, Pairs, Reply, Status, encode_reply

_SAMPLES_AT_ONCE = 1024
_as_json = json.Encoder().encode


def samples_reply(samples: Samples) -> Reply:
    return Encodable(partial(encode_samples, *samples))


def sample_reply(call: Call, sample: Sample | None) -> Reply:
    if sample is None or call.protocol == 3:
        return sample or []
    time, value = sample
    if 1 <= abs(value) < 1e16:  # Python prints these in the same way
        return [time, Status(b"%d" % value if value.is_integer() else b"%r" % value)]
    return Encodable(partial(_framed, array("Q", [time]), array("d", [value])))


def encode_samples(times: array[int], values: array[float], resp: int) -> bytes:
    if len(values) > len(times):
        return b"".join([b"*%d\r\n" % len(times), *_framed_rows(times, values, resp)])
    if len(times) <= _SAMPLES_AT_ONCE:
        return b"*%d\r\n%b" % (len(times), _framed(times, values, resp))
    parts = [slice(start, start + _SAMPLES_AT_ONCE) for start in range(0, len(times), _SAMPLES_AT_ONCE)]
    return b"".join([b"*%d\r\n" % len(times), *(_framed(times[part], values[part], resp) for part in parts)])


def _framed(times: array[int], values: array[float], resp: int) -> bytes:
    """msgspec finds the shortest digits of a double about ten times faster than `repr`."""
    return bytes(sample_text_loops.frame_samples(times, values, _as_json(values.tolist()), resp))


def _framed_rows(times: array[int], values: array[float], resp: int) -> Iterator[bytes]:
    """Give each timestamp a value from each column. A framed sample has three lines."""
    form = b"*%d\r\n" % (width := 1 + len(values) // len(times)) + b"%b\r\n" * width
    for start in range(0, len(times), _SAMPLES_AT_ONCE):
        part = times[start : start + _SAMPLES_AT_ONCE]
        columns = [
            _framed(part, values[at : at + len(part)], resp).splitlines()
            for at in range(start, len(values), len(times))
        ]
        yield b"".join(
            map(form.__mod__, zip(columns[0][1::3], *(each[2::3] for each in columns), strict=True))
        )


def labels_reply(call: Call, labels: Sequence[Sequence[bytes | None]]) -> Reply:
    return Pairs([(name, value) for name, value in labels]) if call.protocol == 3 else labels


def by_key(call: Call, rows: Iterable[tuple[bytes, list[Reply]]]) -> Reply:
    """A map in RESP3. In RESP2, an array of rows that begin with their keys."""
    return Pairs(list(rows)) if call.protocol == 3 else [[key, *row] for key, row in rows]


# --- many series ---------------------------------------------------------------------------------------
# Their replies are built as bytes, because an `Encodable` in each row would cost more than reading it.


def encode_last_samples(call: Call, samples: Sequence[Sample | None]) -> list[bytes]:
    present = list(filter(None, samples))
    times, values = array("Q", [each[0] for each in present]), array("d", [each[1] for each in present])
    framed = iter(_framed(times, values, call.protocol).split(b"*")[1:])  # only their headers have a star
    return [b"*" + next(framed) if each else b"*0\r\n" for each in samples]


def series_reply(
    call: Call, rows: Sequence[Sequence[Any]], endings: Sequence[bytes], ending_size: int = 1
) -> Reply:
    """Like `by_key`, for rows that begin with a key and labels. An ending has the further elements."""
    resp = call.protocol
    if resp == 3:
        head, form = b"%%%d\r\n" % len(rows), b"$%%d\r\n%%b\r\n*%d\r\n%%b" % (1 + ending_size)
    else:
        head, form = b"*%d\r\n" % len(rows), b"*%d\r\n$%%d\r\n%%b\r\n%%b" % (2 + ending_size)
    parts, no_labels = [head], encode_reply(labels_reply(call, ()), resp)
    for row, ending in zip(rows, endings, strict=True):
        labels = encode_reply(labels_reply(call, row[1]), resp) if row[1] else no_labels
        parts += form % (len(row[0]), row[0], labels), ending
    return Encodable.of_parts([b"".join(parts)])
