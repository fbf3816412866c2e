"""The replies that hold samples and labels."""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Sequence
from functools import partial

from msgspec import json

from shoal.node.modules.time_series.loops import sample_text_loops
from shoal.node.modules.time_series.timeline import Sample, Samples
from shoal.plugin import Call, Encodable, Pairs, Reply, Status

_SAMPLES_AT_ONCE = 1024


def samples_reply(samples: Samples) -> Reply:
    return Encodable(partial(_encode_samples, *samples))


def sample_reply(call: Call, sample: Sample | None) -> Reply:
    if sample is None or call.protocol == 3:
        return sample or []
    time, value = sample
    if 1 <= abs(value) < 1e16:  # Python prints these in the same way
        return [time, Status((b"%r" % value).removesuffix(b".0"))]
    return Encodable(partial(_framed, array("Q", [time]), array("d", [value])))


def _encode_samples(times: array[int], values: array[float], resp: int) -> bytes:
    parts = [slice(start, start + _SAMPLES_AT_ONCE) for start in range(0, len(times), _SAMPLES_AT_ONCE)]
    return b"".join([b"*%d\r\n" % len(times), *(_framed(times[part], values[part], resp) for part in parts)])


def _framed(times: array[int], values: array[float], resp: int) -> bytes:
    """msgspec finds the shortest digits of a double about ten times faster than `repr`."""
    return bytes(sample_text_loops.frame_samples(times, values, json.encode(values.tolist()), resp))


def labels_reply(call: Call, labels: Iterable[Sequence[bytes | None]]) -> Reply:
    if call.protocol == 3:
        return Pairs([(name, value) for name, value in labels])
    return [list(label) for label in labels]


def by_key(call: Call, rows: Iterable[tuple[bytes, list[Reply]]]) -> Reply:
    """A map in RESP3. In RESP2, an array of rows that begin with their keys."""
    return Pairs(list(rows)) if call.protocol == 3 else [[key, *row] for key, row in rows]
