"""The TOPK commands.

The work of one command is limited, in units of about a nanosecond, so that it cannot stall the node. An item
that collides in a row draws random numbers to decay the count there, and `sketch.draws` counts those.
An error with `is_conflict` is due to the stored data, and does not stop an AOF's load.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain

from shoal.node.modules.probabilistic.sketch import (
    MAX_SKETCH_BYTES,
    TOO_MUCH_WORK,
    UINT32_MAX,
    as_info,
    require_room,
    require_work,
    work_allowed,
    wrong_count,
)
from shoal.node.modules.probabilistic.top_k import BUCKET_BYTES, TopK
from shoal.plugin import OK, Call, CommandError, Reply, require_float, require_integer

MAX_K = 1_000_000
MAX_INCREMENT = 100_000
DEFAULTS = b"8", b"7", b"0.9"
"""The width, the depth and the decay."""
ENTRY_BYTES = 24
PER_ROW = 50
PER_DRAW = 8
"""The units of work (see `sketch.py`) for an item in one row, and for one random number."""

BAD_DECAY = "TopK: invalid decay value. must be '<= 1' & '> 0'"
BAD_INCREMENT = (
    f"TopK: increment must be an integer greater or equal to 0{' ' * 28}and smaller or equal to 100,000"
)
TOO_LARGE = "ERR Insufficient memory to create topk data structure"


def _existing(sketch: TopK | None) -> TopK:
    if sketch is None:
        raise CommandError("TopK: key does not exist", is_conflict=True)
    return sketch


def _for_items(call: Call, sketch: TopK | None, items: Sequence[bytes]) -> TopK:
    """Return the sketch. Raises CommandError if it is missing, or if these items are too much work for it."""
    sketch = _existing(sketch)
    # An item visits each row, and may scan the heap. Each row hashes all its bytes again.
    require_work(call, items, PER_ROW * sketch.depth + len(sketch.names) // 2, sketch.depth)
    return sketch


def _in_range(text: bytes, least: int, most: int, error: str) -> int:
    if not least <= (number := require_integer(text, error)) <= most:
        raise CommandError(error)
    return number


def reserve(call: Call, key: bytes, topk: bytes, *options: bytes) -> Reply:
    """TOPK.RESERVE: create an empty sketch. The options are all of width, depth and decay, or none."""
    if len(options) not in (0, len(DEFAULTS)):
        raise wrong_count("topk.reserve")
    if call.db.read(key) is not None:
        raise CommandError("TopK: key already exists", is_conflict=True)
    options = options or DEFAULTS
    k = _in_range(topk, 1, UINT32_MAX if call.is_replaying else MAX_K, "TopK: invalid k")
    width = _in_range(options[0], 1, UINT32_MAX, "TopK: invalid width")
    depth = _in_range(options[1], 1, UINT32_MAX, "TopK: invalid depth")
    if not 0 < (decay := require_float(options[2], BAD_DECAY)) <= 1:
        raise CommandError(BAD_DECAY)
    require_room(call, BUCKET_BYTES * width * depth + ENTRY_BYTES * k, MAX_SKETCH_BYTES, TOO_LARGE)
    call.db.set(key, TopK(k, width, depth, decay))
    call.db.changed(key, "topk.reserve")
    return OK


def add(call: Call, key: bytes, *items: bytes) -> Reply:
    sketch = _for_items(call, call.db.change_as(key, TopK), items)
    expelled = [sketch.add(item, 1) for item in items]
    call.db.changed(key, "topk.add", len(items))
    return expelled


def incrby(call: Call, key: bytes, *pairs: bytes) -> Reply:
    """TOPK.INCRBY: count items, and return for each the item that it pushes out of the top k, if any.

    An error ends the replies. As in Redis, the items before it count, so replicas get only those.
    """
    if len(pairs) % 2:
        raise wrong_count("topk.incrby")
    sketch = _for_items(call, call.db.change_as(key, TopK), pairs[::2])
    work_left = work_allowed(call, len(pairs) // 2)
    replies: list[Reply] = []
    refused: list[Reply] = []
    try:
        for at in range(0, len(pairs), 2):
            item, increment = pairs[at : at + 2]
            amount = _in_range(increment, 0, MAX_INCREMENT, BAD_INCREMENT)
            draws = sketch.draws
            if PER_DRAW * amount * sketch.depth > work_left:  # at worst, each unit draws in each row
                raise CommandError(TOO_MUCH_WORK)
            replies.append(sketch.add(item, amount))
            work_left -= PER_DRAW * ((sketch.draws - draws) & UINT32_MAX)  # that counter wraps
    except CommandError as error:
        refused.append(CommandError(error.text))
    if replies:
        call.db.changed(key, "topk.incrby", len(replies))
        if refused:
            call.propagate(b"TOPK.INCRBY", key, *pairs[: 2 * len(replies)])
    return replies + refused


def query(call: Call, key: bytes, *items: bytes) -> Reply:
    return list(map(_for_items(call, call.db.read_as(key, TopK), items).contains, items))


def count(call: Call, key: bytes, *items: bytes) -> Reply:
    return list(map(_for_items(call, call.db.read_as(key, TopK), items).count, items))


def list_items(call: Call, key: bytes, *options: bytes) -> Reply:
    """TOPK.LIST: return the top items, the most frequent first. Any prefix of WITHCOUNT adds their counts."""
    if len(options) > 1:
        raise wrong_count("topk.list")
    if options and not b"WITHCOUNT".startswith(options[0].upper()):
        raise CommandError("WITHCOUNT keyword expected")
    ranking = _existing(call.db.read_as(key, TopK)).ranking()
    return list(chain.from_iterable(ranking)) if options else [name for name, _ in ranking]


def info(call: Call, key: bytes) -> Reply:
    top = _existing(call.db.read_as(key, TopK))
    return as_info({"k": len(top.names), "width": top.width, "depth": top.depth, "decay": top.decay})
