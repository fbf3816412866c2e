"""The BF commands.

A filter's `newest` layer takes new items (`bloom.py`). A filter *is ordinary* if an item needs few hashes. In
any other, the work of one command is limited, in units of about a nanosecond, so that it cannot stall the
node. `store` creates a key, and propagates the filter's exact shape. An error with `is_conflict` is due to
the stored data, and does not stop an AOF's load.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.node.modules.probabilistic import declarations as defaults
from shoal.node.modules.probabilistic.bloom import (
    NONSCALING,
    TIGHTENING,
    UNROUNDED,
    BloomFilter,
    Header,
    Shape,
)
from shoal.node.modules.probabilistic.filters import (
    EXISTS,
    FEW_WRITES,
    NOT_FOUND,
    TOO_LARGE,
    UNKNOWN_ARGUMENT,
    lacks_memory,
    store,
)
from shoal.node.modules.probabilistic.loops import filter_loops
from shoal.node.modules.probabilistic.sketch import (
    INT64_MAX,
    MAX_FILTER_BYTES,
    TOO_MUCH_WORK,
    UINT32_MAX,
    budget_for,
    position_of,
    refusal,
    require_room,
    work_allowed,
    wrong_count,
)
from shoal.plugin import OK, Call, CommandError, Reply, Status, require_float, require_integer

PER_BIT = 16
PER_UNCACHED_BIT = 48
"""The units of work (see `sketch.py`) for one bit of a small layer, and of a large one."""
CACHED_BYTES = 4 << 20
"""A larger layer does not stay in the processor's caches."""
ADDED = filter_loops.ADDED
FULL = filter_loops.FULL
REPORTED_FILTER_BYTES = 32
REPORTED_LAYER_BYTES = 64
"""What BF.INFO adds to the size of the bits."""
INFO_FIELDS = {
    b"CAPACITY": Status(b"Capacity"),
    b"SIZE": Status(b"Size"),
    b"FILTERS": Status(b"Number of filters"),
    b"ITEMS": Status(b"Number of items inserted"),
    b"EXPANSION": Status(b"Expansion rate"),
}
CANNOT_GROW = "ERR problem inserting into filter"
BAD_DATA = "ERR received bad data"
MAX_ERROR_RATE = 0.25
"""Redis 8 lowers a higher rate to this. Redis Stack does not."""


class Plan:
    """The options for a new filter. They start as the defaults that the directives give."""

    def __init__(self, call: Call) -> None:
        self.error = float(defaults.bf_error_rate(call))
        self.capacity = defaults.bf_initial_size(call)
        self.expand_by(defaults.bf_expansion_factor(call))

    def expand_by(self, expansion: int) -> None:
        """Set the factor by which each new layer grows. With 0, the filter does not scale."""
        self.scales = bool(expansion)
        self.expansion = expansion

    def build(self, call: Call) -> BloomFilter:
        """Return an empty filter with one layer. Raises CommandError if it is too large."""
        options = UNROUNDED | filter_loops.LONG_HASHES | (0 if self.scales else NONSCALING)
        error = MAX_ERROR_RATE if self.error > MAX_ERROR_RATE and _caps_error_rate(call) else self.error
        # Each layer gets half the rate of the one before. Starting at half keeps their sum below `error`.
        error *= TIGHTENING if self.scales else 1
        if not error:  # halving has rounded a tiny rate to 0
            raise CommandError("ERR could not create filter")
        shape = Shape.planned(self.capacity, error, options)
        require_room(call, shape.size, MAX_FILTER_BYTES, TOO_LARGE)
        return BloomFilter([filter_loops.Layer(*shape)], options, self.expansion)


def _caps_error_rate(call: Call) -> bool:
    """Whether to lower a high error rate to `MAX_ERROR_RATE`.

    Shoal propagates a filter's shape. So a replayed rate is from Redis 8 or from Redis Stack.
    """
    when = defaults.bf_cap_error_rate(call)
    is_of_stack = call.is_replaying and not call.keyspace.is_from_redis_8
    return when == "always" or (when == "clients" and not is_of_stack)


def reserve(call: Call, key: bytes, error: bytes, capacity: bytes, *options: bytes) -> Reply:
    """BF.RESERVE: create an empty filter. The options are EXPANSION and NONSCALING."""
    if len(options) > 3:
        raise wrong_count("bf.reserve")
    plan = Plan(call)
    plan.error = require_float(error, "ERR bad error rate")
    if not 0 < plan.error < 1:
        raise CommandError("ERR (0 < error rate range < 1) ")
    plan.capacity = require_integer(capacity, "ERR bad capacity")
    if plan.capacity <= 0:
        raise CommandError("ERR (capacity should be larger than 0)")
    is_fixed = position_of(b"NONSCALING", options) is not None
    if (at := position_of(b"EXPANSION", options)) is not None:
        if at + 1 == len(options):
            raise CommandError("ERR no expansion")
        if is_fixed and options[at + 1] != b"0":
            raise CommandError("Nonscaling filters cannot expand")
        plan.expand_by(require_integer(options[at + 1], "ERR bad expansion"))
        if plan.expansion < 0:
            raise CommandError("ERR expansion should be greater or equal to 1")
        if plan.expansion > UINT32_MAX:
            raise CommandError("ERR bad expansion")
    plan.scales &= not is_fixed
    if call.db.read_as(key, BloomFilter) is not None:
        raise CommandError(EXISTS, is_conflict=True)
    store(call, key, plan.build(call), "bf.reserve")
    return OK


def add(call: Call, key: bytes, item: bytes) -> Reply:
    """BF.ADD: return whether the item is new. A missing or full filter takes the slow path of `_add_all`."""
    bloom = call.db.change_as(key, BloomFilter)
    if bloom is None or (outcome := bloom.add(item)) == FULL:
        (reply,) = _add_all(call, key, bloom or _create(call, key, Plan(call)), (item,))
        if isinstance(reply, CommandError):
            if call.is_replaying:  # Redis also propagates an item that a full filter has refused
                return False
            raise reply
        return reply
    if outcome == ADDED:
        call.db.changed_in_place(key, "bf.add")
        return True
    return False


def madd(call: Call, key: bytes, *items: bytes) -> Reply:
    """BF.MADD: return whether each item is new. A few items that fit skip the checks of `_add_all`."""
    bloom = call.db.change_as(key, BloomFilter)
    if bloom is None or (replies := bloom.add_few(items, FEW_WRITES)) is None:
        return _add_all(call, key, bloom or _create(call, key, Plan(call)), items)
    if True in replies:
        call.db.changed_in_place(key, "bf.add")
    return replies


def insert(call: Call, key: bytes, *arguments: bytes) -> Reply:
    """BF.INSERT: add items, and create a missing filter with the given options unless NOCREATE is set."""
    plan, items = _parse_insert(call, arguments)
    bloom = call.db.change_as(key, BloomFilter)
    if bloom is None:
        if plan is None:
            raise CommandError(NOT_FOUND, is_conflict=True)
        bloom = _create(call, key, plan)
    return _add_all(call, key, bloom, items)


def _parse_insert(call: Call, arguments: Sequence[bytes]) -> tuple[Plan | None, list[bytes]]:
    """Return the options for a new filter, or None with NOCREATE, and the words after ITEMS.

    Redis reads only as many letters of a keyword as it needs.
    """
    plan = Plan(call)
    creates = True
    is_fixed = False
    words = iter(arguments)
    for word in map(bytes.upper, words):
        if word.startswith(b"I"):
            break
        if word.startswith(b"N"):
            if word[2:3] == b"C":  # NOCREATE
                creates = False
            else:  # NONSCALING
                is_fixed = True
        elif not word.startswith((b"C", b"E")):
            raise CommandError(UNKNOWN_ARGUMENT)
        elif (operand := next(words, None)) is None:
            break
        elif word.startswith(b"C"):
            plan.capacity = require_integer(operand, "Bad capacity")
        elif word.startswith(b"ER"):
            plan.error = require_float(operand, "Bad error rate")
        else:
            plan.expand_by(require_integer(operand, "Bad expansion"))
    if not (items := list(words)):
        raise wrong_count("bf.insert")
    if not (0 < plan.error < 1 and plan.capacity > 0 and 0 <= plan.expansion <= UINT32_MAX):
        raise CommandError("Bad argument received")
    plan.scales &= not is_fixed
    return plan if creates else None, items


def _create(call: Call, key: bytes, plan: Plan) -> BloomFilter:
    bloom = plan.build(call)
    store(call, key, bloom, None)
    return bloom


def _work_per_bit(bloom: BloomFilter) -> int:
    return PER_BIT if bloom.newest.size <= CACHED_BYTES else PER_UNCACHED_BIT


def _work_of_adding(bloom: BloomFilter, item: bytes) -> int:
    """Return the units of work for looking an item up and, if it is absent, for setting its bits."""
    is_present, bits = bloom.look_up(item)
    return _work_per_bit(bloom) * (bits if is_present else bits + bloom.newest.hashes)


def _add_all(call: Call, key: bytes, bloom: BloomFilter, items: Sequence[bytes]) -> list[Reply]:
    """Add items, with new layers as needed, and return for each whether it is new, or an error.

    The replies end early once a filter that does not scale is full. Replicas get only the added items, so
    they add no layer that was refused here.
    """
    # A layer gets its pages on first use, so ask whether the system has them before any bit is set.
    if error := lacks_memory(call, bloom.newest, len(items) * bloom.newest.hashes):
        raise error
    replies: list[Reply] = []
    added = []
    work_left = work_allowed(call, len(items))
    is_ordinary = bloom.is_ordinary()
    for item in items:
        if not is_ordinary and (work_left := work_left - _work_of_adding(bloom, item)) < 0:
            replies += [CommandError(TOO_MUCH_WORK)] * (len(items) - len(replies))
            break
        outcome = bloom.add(item)
        if outcome == FULL:
            if not bloom.scales:
                replies.append(CommandError("ERR non scaling filter is full"))
                break
            if error := error or _grow(call, key, bloom, len(items) - len(replies)):  # one failure is final
                replies.append(error)
                continue
            outcome = bloom.add(item)
            is_ordinary = bloom.is_ordinary()
        replies.append(outcome == ADDED)
        if outcome == ADDED:
            added.append(item)
    if added:
        call.db.changed(key, "bf.add", len(added))
    if added and call.keyspace.is_propagating:
        call.propagate(b"BF.MADD", key, *added)
    return replies


def _grow(call: Call, key: bytes, bloom: BloomFilter, items: int) -> CommandError | None:
    """Add a layer to a full filter, or return why it cannot grow. The command has `items` left to add."""
    if (shape := bloom.next_shape()) is None:
        return CommandError(CANNOT_GROW)
    if error := refusal(call, shape.size, MAX_FILTER_BYTES, CANNOT_GROW, bloom.size):
        return error
    layer = filter_loops.Layer(*shape)
    if (error := lacks_memory(call, layer, items * layer.hashes)) is None:
        bloom.append(layer)
        call.db.changed(key, None)  # counts the layer's memory, without a keyspace event
    return error


def exists(call: Call, key: bytes, item: bytes) -> Reply:
    """BF.EXISTS: whether the filter may have the item. As in Redis, a key of another type counts as empty."""
    value = call.db.read(key)
    return type(value) is BloomFilter and value.contains(item)


def mexists(call: Call, key: bytes, *items: bytes) -> Reply:
    """BF.MEXISTS: look up each item. In a filter with very many hashes, the work is limited."""
    value = call.db.read(key)
    if type(value) is not BloomFilter:
        return [False] * len(items)
    if value.is_ordinary():
        return list(map(value.contains, items))
    budget = budget_for(call, len(items))
    replies = list[Reply]()
    for is_present, bits in map(value.look_up, items):
        budget.spend(_work_per_bit(value) * bits)
        replies.append(is_present)
    return replies


def card(call: Call, key: bytes) -> Reply:
    bloom = call.db.read_as(key, BloomFilter)
    return 0 if bloom is None else bloom.items


def _existing(call: Call, key: bytes) -> BloomFilter:
    if (bloom := call.db.read_as(key, BloomFilter)) is None:
        raise CommandError(NOT_FOUND, is_conflict=True)
    return bloom


def info(call: Call, key: bytes, *wanted: bytes) -> Reply:
    """BF.INFO: return all fields, or the one that is wanted."""
    if len(wanted) > 1:
        raise wrong_count("bf.info")
    bloom = _existing(call, key)
    capacity = size = items = 0
    layers = bloom.layers
    for layer in layers:
        capacity += layer.capacity
        size += REPORTED_LAYER_BYTES + layer.size
        items += layer.count
    fields: dict[bytes, Reply] = {
        INFO_FIELDS[b"CAPACITY"]: min(capacity, INT64_MAX),
        INFO_FIELDS[b"SIZE"]: REPORTED_FILTER_BYTES + size,
        INFO_FIELDS[b"FILTERS"]: len(layers),
        INFO_FIELDS[b"ITEMS"]: items,
        INFO_FIELDS[b"EXPANSION"]: bloom.expansion if bloom.scales else None,
    }
    if not wanted:
        return fields
    if (name := INFO_FIELDS.get(wanted[0].upper())) is None:
        raise CommandError("Invalid information value")
    return {name: fields[name]} if call.protocol == 3 else [fields[name]]


def debug(call: Call, key: bytes) -> Reply:
    """BF.DEBUG: return the number of items, and a line for each layer."""
    bloom = _existing(call, key)
    width = 64 if bloom.options & filter_loops.LONG_HASHES else 32
    lines = (
        f"bytes:{layer.size} bits:{layer.bits} hashes:{layer.hashes} "
        f"hashwidth:{width} capacity:{layer.capacity} size:{layer.items} ratio:{layer.error:g}"
        for layer in map(Shape.of, bloom.layers)
    )
    return [b"size:%d" % bloom.items, *map(str.encode, lines)]


def scandump(call: Call, key: bytes, iterator: bytes) -> Reply:
    """BF.SCANDUMP: return the next cursor and a chunk. Cursor 0 gets the header, and marks the end."""
    bloom = _existing(call, key)
    cursor = require_integer(iterator, "Second argument must be numeric")
    if cursor == 0:
        return [1, bloom.header()]
    chunk = bloom.chunk_at(cursor)
    return [cursor + len(chunk) if chunk else 0, chunk]


def loadchunk(call: Call, key: bytes, iterator: bytes, data: bytes) -> Reply:
    """BF.LOADCHUNK: create a filter from its header, or write the chunk that ends at the cursor."""
    cursor = require_integer(iterator, "ERR Second argument must be numeric")
    bloom = call.db.change_as(key, BloomFilter)
    if bloom is None:
        if cursor != 1:
            raise CommandError(NOT_FOUND, is_conflict=True)
        try:
            header = Header.parse(data)
        except ValueError:
            raise CommandError(BAD_DATA) from None
        require_room(call, header.size, MAX_FILTER_BYTES, TOO_LARGE)
        store(call, key, header.build(), "bf.loadchunk")
        return OK
    if cursor < max(len(data), 1):
        raise CommandError(BAD_DATA)
    if (place := bloom.locate(cursor - len(data))) is None:
        raise CommandError("ERR invalid offset - no link found")
    layer, start = place
    if start + len(data) > layer.size:
        raise CommandError("ERR invalid chunk - Too big for current filter")
    layer.write(start, data)
    call.db.changed(key, "bf.loadchunk")
    return OK
