"""The CMS commands.

`require_work` refuses a command that would stall the node, from its work for each item and for each byte of
the items, in units of about a nanosecond. Only a sketch of very many rows comes near that limit.
An error with `is_conflict` is due to the stored data, and does not stop an AOF's load.
"""

from __future__ import annotations

import math
from array import array

from shoal.node.modules.probabilistic.count_min import COUNTER_BYTES, CountMinSketch
from shoal.node.modules.probabilistic.sketch import (
    INT64_MAX,
    MAX_SKETCH_BYTES,
    UINT32_MAX,
    as_info,
    budget_for,
    position_of,
    require_room,
    require_work,
    wrong_count,
)
from shoal.plugin import OK, Call, CommandError, Reply, require_float, require_integer

PER_ROW = 25
PER_MERGED_COUNTER = 8
"""Units of work (see `sketch.py`)."""
_LOG_OF_HALF = array("f", [math.log10(0.5)])[0]


def _existing(sketch: CountMinSketch | None) -> CountMinSketch:
    if sketch is None:
        raise CommandError("CMS: key does not exist", is_conflict=True)
    return sketch


def _require_new(call: Call, key: bytes) -> None:
    if call.db.read(key) is not None:
        raise CommandError("CMS: key already exists", is_conflict=True)


def _positive(text: bytes, error: str) -> int:
    if (number := require_integer(text, error)) < 1:
        raise CommandError(error)
    return number


def _fraction(text: bytes, error: str) -> float:
    if not 0 < (number := require_float(text, error)) < 1:
        raise CommandError(error)
    return number


def initbydim(call: Call, key: bytes, width: bytes, depth: bytes) -> Reply:
    _require_new(call, key)
    return _create(call, key, _positive(width, "CMS: invalid width"), _positive(depth, "CMS: invalid depth"))


def initbyprob(call: Call, key: bytes, error: bytes, probability: bytes) -> Reply:
    """CMS.INITBYPROB: create a sketch of width 2 / error and depth log2(1 / probability), rounded up."""
    _require_new(call, key)
    width = 2 / _fraction(error, "CMS: invalid overestimation value")
    chance = _single(_fraction(probability, "CMS: invalid prob value"))
    depth = _single(_single(math.log10(chance)) / _LOG_OF_HALF) if chance else 0
    # A tiny error makes the width infinite, which `ceil` cannot take. `_create` refuses the capped one.
    return _create(call, key, math.ceil(min(width, 2 * INT64_MAX)), math.ceil(depth))


def _single(number: float) -> float:
    """Round to single precision, in which Redis computes the depth."""
    return array("f", (number,))[0]


def _create(call: Call, key: bytes, width: int, depth: int) -> Reply:
    """Store an empty sketch if there is room for it. Replicas get its dimensions."""
    if not 0 < width * depth <= INT64_MAX:
        raise CommandError("CMS: invalid init arguments")
    size = COUNTER_BYTES * width * depth
    require_room(call, size, MAX_SKETCH_BYTES, "CMS: Insufficient memory to create the key")
    call.db.set(key, CountMinSketch(width, depth, 0))
    call.db.changed(key, "cms.init")
    if call.keyspace.is_propagating:
        call.propagate(b"CMS.INITBYDIM", key, b"%d" % width, b"%d" % depth)
    return OK


def incrby(call: Call, key: bytes, *pairs: bytes) -> Reply:
    """CMS.INCRBY: return each item's new count, or an error for one that has reached the maximum."""
    if len(pairs) % 2:
        raise wrong_count("cms.incrby")
    sketch = _existing(call.db.change_as(key, CountMinSketch))
    items = pairs[::2]
    amounts = [*map(_amount, pairs[1::2])]
    require_work(call, items, PER_ROW * sketch.depth, sketch.depth)
    counts = [*map(sketch.add, items, amounts)]
    call.db.changed_in_place(key, "cms.incrby")
    if UINT32_MAX not in counts:
        return counts
    return [count if count < UINT32_MAX else CommandError("CMS: INCRBY overflow") for count in counts]


def _amount(text: bytes) -> int:
    if (amount := require_integer(text, "CMS: Cannot parse number")) < 0:
        raise CommandError("CMS: Number cannot be negative")
    return amount


def query(call: Call, key: bytes, *items: bytes) -> Reply:
    sketch = _existing(call.db.read_as(key, CountMinSketch))
    require_work(call, items, PER_ROW * sketch.depth, sketch.depth)
    return list(map(sketch.count, items))


def merge(call: Call, key: bytes, numkeys: bytes, *arguments: bytes) -> Reply:
    """CMS.MERGE: set an existing sketch to the weighted sum of sketches of the same dimensions."""
    sketch = _existing(call.db.change_as(key, CountMinSketch))
    if (count := require_integer(numkeys, "CMS: invalid numkeys")) < 1:
        raise CommandError("CMS: Number of keys must be positive")
    at = position_of(b"WEIGHTS", arguments)
    if at is None and len(arguments) != count:
        raise CommandError("CMS: wrong number of keys")
    if at is not None and (at != count or len(arguments) != 2 * count + 1):
        raise CommandError("CMS: wrong number of keys/weights")
    blocks = []
    weights = []
    total = 0
    for name, weight in zip(arguments[:count], arguments[count + 1 :] or [b"1"] * count, strict=True):
        weights.append(require_integer(weight, "CMS: invalid weight value"))
        source = _existing(call.db.read_as(name, CountMinSketch))
        if (source.width, source.depth) != (sketch.width, sketch.depth):
            raise CommandError("CMS: width/depth is not equal")
        blocks.append(source.counters)
        total += source.total * weights[-1]
    if repeats := len(blocks) - len(set(blocks)):  # only repeated sources can take more work than their data
        budget_for(call, count).spend(repeats * PER_MERGED_COUNTER * sketch.width * sketch.depth)
    if not 0 <= total <= INT64_MAX or not sketch.set_to_sum(blocks, weights):
        raise CommandError("CMS: MERGE overflow")
    sketch.total = total
    call.db.changed(key, "cms.merge")
    return OK


def info(call: Call, key: bytes) -> Reply:
    sketch = _existing(call.db.read_as(key, CountMinSketch))
    total = sketch.total if sketch.total <= INT64_MAX else sketch.total - (1 << 64)  # as a signed number
    return as_info({"width": sketch.width, "depth": sketch.depth, "count": total})
