"""The CF commands.

A filter grows by adding *tables*, which Redis calls sub-filters. The work of one command is limited, in units
of about a nanosecond, so that it cannot stall the node (`sketch.py`). `store` creates a key, and propagates
the filter's exact shape. A replayed command was accepted by its primary, so most limits do not apply to it.
An error with `is_conflict` is due to the stored data, and does not stop an AOF's load.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.node.modules.probabilistic import declarations as defaults
from shoal.node.modules.probabilistic.cuckoo import (
    MAX_BUCKET_SIZE,
    MAX_EXPANSION,
    MAX_ITERATIONS,
    MAX_TABLES,
    CuckooFilter,
    Header,
    next_power_of_two,
)
from shoal.node.modules.probabilistic.filters import (
    EXISTS,
    NOT_FOUND,
    TOO_LARGE,
    UNKNOWN_ARGUMENT,
    lacks_memory,
    store,
)
from shoal.node.modules.probabilistic.loops import filter_loops
from shoal.node.modules.probabilistic.sketch import (
    MAX_FILTER_BYTES,
    TOO_MUCH_WORK,
    as_info,
    position_of,
    refusal,
    require_room,
    require_work,
    work_allowed,
    wrong_count,
)
from shoal.plugin import OK, Call, CommandError, Reply, require_integer

ADDED = filter_loops.ADDED
PRESENT = filter_loops.PRESENT
FULL = filter_loops.FULL
REPORTED_FILTER_BYTES = 40
REPORTED_TABLE_BYTES = 16
"""What CF.INFO adds to the size of the buckets."""
TABLES_IN_ONE_COMMAND = 1024
"""As in Redis, `cf-max-expansions` is checked before a command. This bounds what one command can add."""

TOO_SMALL = "Capacity must be at least (BucketSize * 2)"
TOO_MANY_TABLES = "Maximum expansions reached"
BAD_POSITION = "Invalid position"


def reserve(call: Call, key: bytes, capacity: bytes, *options: bytes) -> Reply:
    """CF.RESERVE: create an empty filter. The directives are the defaults of its options."""
    if len(options) % 2:
        raise wrong_count("cf.reserve")
    wanted = require_integer(capacity, "Bad capacity")
    iterations = _option(options, "MAXITERATIONS", defaults.cf_max_iterations(call), 1, MAX_ITERATIONS)
    bucket_size = _option(options, "BUCKETSIZE", defaults.cf_bucket_size(call), 1, MAX_BUCKET_SIZE)
    expansion = _option(options, "EXPANSION", defaults.cf_expansion_factor(call), 0, MAX_EXPANSION)
    if wanted < 2 * bucket_size:
        raise CommandError(TOO_SMALL)
    if call.db.read_as(key, CuckooFilter) is not None:
        raise CommandError(EXISTS, is_conflict=True)
    store(call, key, _build(call, wanted, bucket_size, iterations, expansion), "cf.reserve")
    return OK


def _option(options: Sequence[bytes], name: str, default: int, least: int, most: int) -> int:
    """Return the integer after the keyword `name`, which must be in the range, or else the default."""
    if not options or (at := position_of(name.encode(), options)) is None:
        return default
    number = require_integer(b"".join(options[at + 1 : at + 2]), f"Couldn't parse {name}")
    if not least <= number <= most:
        raise CommandError(f"{name}: value must be an integer between {least} and {most}, inclusive.")
    return number


def _build(call: Call, capacity: int, bucket_size: int, iterations: int, expansion: int) -> CuckooFilter:
    """Return an empty filter with one table. Its buckets and its expansion are rounded to powers of two."""
    buckets = next_power_of_two(max(capacity // bucket_size, 1))
    require_room(call, buckets * bucket_size, MAX_FILTER_BYTES, TOO_LARGE)
    table = filter_loops.Table(buckets, bucket_size)
    return CuckooFilter((table,), 0, 0, iterations, next_power_of_two(expansion))


def add(call: Call, key: bytes, item: bytes) -> Reply:
    return _add_one(call, key, item, is_unique=False)


def addnx(call: Call, key: bytes, item: bytes) -> Reply:
    return _add_one(call, key, item, is_unique=True)


def _add_one(call: Call, key: bytes, item: bytes, *, is_unique: bool) -> Reply:
    """Run CF.ADD or, with `is_unique`, CF.ADDNX. Returns whether the item was added.

    An item that fits in an existing filter skips the checks of `_add_all`.
    """
    cuckoo = call.db.change_as(key, CuckooFilter)
    if cuckoo is not None and len(cuckoo.tables) < defaults.cf_max_expansions(call):
        if is_unique and cuckoo.count(item):
            return False
        if cuckoo.add(item) == ADDED:  # otherwise nothing has changed
            call.db.changed_in_place(key, "cf.add")
            return True
    cuckoo = _opened(call, key, cuckoo, defaults.cf_initial_size(call))
    (outcome,) = _add_all(call, key, cuckoo, (item,), is_unique)
    if isinstance(outcome, CommandError):
        raise outcome
    if outcome == FULL:
        raise CommandError("Filter is full", is_conflict=True)
    return outcome == ADDED


def insert(call: Call, key: bytes, *arguments: bytes) -> Reply:
    capacity, items = _parse_insert(call, "cf.insert", arguments)
    cuckoo = _opened(call, key, call.db.change_as(key, CuckooFilter), capacity)
    outcomes = _add_all(call, key, cuckoo, items, is_unique=False)
    return _replies(outcomes, {ADDED: True, FULL: False if call.protocol == 3 else -1})


def insertnx(call: Call, key: bytes, *arguments: bytes) -> Reply:
    capacity, items = _parse_insert(call, "cf.insertnx", arguments)
    cuckoo = _opened(call, key, call.db.change_as(key, CuckooFilter), capacity)
    outcomes = _add_all(call, key, cuckoo, items, is_unique=True)
    return _replies(outcomes, {ADDED: 1, PRESENT: 0, FULL: -1})


def _replies(outcomes: list[int | CommandError], reply_for: dict[int, int]) -> Reply:
    return [each if isinstance(each, CommandError) else reply_for[each] for each in outcomes]


def _parse_insert(call: Call, name: str, arguments: Sequence[bytes]) -> tuple[int | None, list[bytes]]:
    """Return the capacity for a new filter, or None with NOCREATE, and the words after ITEMS.

    Redis reads only the first letter of a keyword.
    """
    capacity = defaults.cf_initial_size(call)
    creates = True
    words = iter(arguments)
    for word in words:
        letter = word[:1].upper()
        if letter == b"I":
            break
        if letter == b"N":
            creates = False
        elif letter != b"C":
            raise CommandError(UNKNOWN_ARGUMENT)
        elif (operand := next(words, None)) is not None:
            capacity = require_integer(operand, "Bad capacity")
            if capacity < 2 * defaults.cf_bucket_size(call) and not call.is_replaying:
                raise CommandError(TOO_SMALL)
    if not (items := list(words)):
        raise wrong_count(name)
    return capacity if creates else None, items


def _opened(call: Call, key: bytes, cuckoo: CuckooFilter | None, capacity: int | None) -> CuckooFilter:
    """Return the filter to add to. Create a missing one if there is a capacity."""
    if cuckoo is None:
        if capacity is None:
            raise CommandError(NOT_FOUND, is_conflict=True)
        bucket_size = defaults.cf_bucket_size(call)
        iterations = defaults.cf_max_iterations(call)
        expansion = defaults.cf_expansion_factor(call)
        cuckoo = _build(call, capacity, bucket_size, iterations, expansion)
        store(call, key, cuckoo, None)
    elif len(cuckoo.tables) >= defaults.cf_max_expansions(call) and not call.is_replaying:
        raise CommandError(TOO_MANY_TABLES)
    return cuckoo


def _add_all(
    call: Call, key: bytes, cuckoo: CuckooFilter, items: Sequence[bytes], is_unique: bool
) -> list[int | CommandError]:
    """Add items, with new tables as needed, and return for each ADDED, PRESENT, FULL or an error.

    `is_unique` skips those that the filter may have. Replicas get only the added items, so they add no table
    that was refused here.
    """
    # A table gets its pages on first use, so ask whether the system has them before any is written.
    if error := lacks_memory(call, cuckoo.tables[-1], len(items)):
        raise error
    outcomes: list[int | CommandError] = []
    added = []
    work_left = work_allowed(call, len(items))
    work = cuckoo.work_per_item()
    for item in items:
        if (work_left := work_left - work) < 0:
            outcomes += [CommandError(TOO_MUCH_WORK)] * (len(items) - len(outcomes))
            break
        outcome: int | CommandError = PRESENT if is_unique and cuckoo.count(item) else cuckoo.add(item)
        if outcome == FULL:
            work_left -= cuckoo.work_if_full()
            if cuckoo.expansion:
                error = error or _grow(call, key, cuckoo, len(items) - len(outcomes))
                outcome = error or cuckoo.add(item)
                work = cuckoo.work_per_item()
        outcomes.append(outcome)
        if outcome == ADDED:
            added.append(item)
    if added:
        call.db.changed(key, "cf.add", len(added))
    if added and call.keyspace.is_propagating:
        call.propagate(b"CF.INSERT", key, b"ITEMS", *added)
    return outcomes


def _grow(call: Call, key: bytes, cuckoo: CuckooFilter, items: int) -> CommandError | None:
    """Add a table to a full filter, or return why it cannot grow. The command has `items` left to add."""
    limit = MAX_TABLES if call.is_replaying else max(defaults.cf_max_expansions(call), TABLES_IN_ONE_COMMAND)
    if len(cuckoo.tables) >= min(limit, MAX_TABLES):
        return CommandError(TOO_MANY_TABLES)
    last = cuckoo.tables[-1]
    size = last.size * cuckoo.expansion
    if error := refusal(call, size, MAX_FILTER_BYTES, "Memory allocation failure", cuckoo.size):
        return error
    table = filter_loops.Table(last.buckets * cuckoo.expansion, last.bucket_size)
    if (error := lacks_memory(call, table, items)) is None:
        cuckoo.tables += (table,)
        call.db.changed(key, None)  # counts the table's memory, without a keyspace event
    return error


def count(call: Call, key: bytes, item: bytes) -> int:
    """CF.COUNT: estimate how often the item was added. As in Redis, a key of another type counts as empty."""
    value = call.db.read(key)
    return value.count(item) if type(value) is CuckooFilter else 0


def exists(call: Call, key: bytes, item: bytes) -> Reply:
    return count(call, key, item) > 0


def mexists(call: Call, key: bytes, *items: bytes) -> Reply:
    value = call.db.read(key)
    if type(value) is not CuckooFilter:
        return [False] * len(items)
    require_work(call, items, value.work_per_item())
    return [value.count(item) > 0 for item in items]


def _to_change(call: Call, key: bytes, missing: str) -> CuckooFilter:
    """Return the filter to modify. Raises the error `missing` if the key has none."""
    try:
        cuckoo = call.db.change_as(key, CuckooFilter)
    except CommandError:  # Redis has the same reply for another type
        cuckoo = None
    if cuckoo is None:
        raise CommandError(missing, is_conflict=True)
    return cuckoo


def delete(call: Call, key: bytes, item: bytes) -> Reply:
    if not _to_change(call, key, "Not found").delete(item):
        return False
    call.db.changed(key, "cf.del")
    return True


def compact(call: Call, key: bytes) -> Reply:
    """CF.COMPACT: move fingerprints from all newer tables to older ones, and drop emptied ones at the end."""
    _to_change(call, key, "Cuckoo filter was not found").compact(True)
    call.db.changed(key, "cf.compact")
    return OK


def _existing(call: Call, key: bytes) -> CuckooFilter:
    if (cuckoo := call.db.read_as(key, CuckooFilter)) is None:
        raise CommandError(NOT_FOUND, is_conflict=True)
    return cuckoo


def info(call: Call, key: bytes) -> Reply:
    """CF.INFO: return the filter's parameters and counters, as a map."""
    cuckoo = _existing(call, key)
    tables = cuckoo.tables
    fields: dict[str, Reply] = {
        "Size": REPORTED_FILTER_BYTES + REPORTED_TABLE_BYTES * len(tables) + cuckoo.size,
        "Number of buckets": tables[0].buckets,
        "Number of filters": len(tables),
        "Number of items inserted": cuckoo.items,
        "Number of items deleted": cuckoo.deletes,
        "Bucket size": tables[0].bucket_size,
        "Expansion rate": cuckoo.expansion,
        "Max iterations": cuckoo.max_iterations,
    }
    return as_info(fields)


def debug(call: Call, key: bytes) -> Reply:
    header = _existing(call, key).describe()
    return (
        f"bktsize:{header.bucket_size} buckets:{header.buckets} items:{header.items} "
        f"deletes:{header.deletes} filters:{header.tables} max_iterations:{header.max_iterations} "
        f"expansion:{header.expansion}"
    ).encode()


def scandump(call: Call, key: bytes, iterator: bytes) -> Reply:
    """CF.SCANDUMP: return the next cursor and a chunk. Cursor 0 gets the header, if there are items."""
    if (cursor := require_integer(iterator, BAD_POSITION)) < 0:
        raise CommandError(BAD_POSITION)
    cuckoo = _existing(call, key)
    if not cuckoo.items:
        return [0, None]
    if cursor == 0:
        return [1, cuckoo.header()]
    chunk = cuckoo.chunk_at(cursor)
    return [cursor + len(chunk), chunk] if chunk else [0, None]


def loadchunk(call: Call, key: bytes, iterator: bytes, data: bytes) -> Reply:
    """CF.LOADCHUNK: create a filter from its header, or write the chunk that ends at the cursor."""
    if not (cursor := require_integer(iterator, BAD_POSITION)):
        raise CommandError(BAD_POSITION)
    cuckoo = call.db.change_as(key, CuckooFilter)
    if cursor == 1:
        if cuckoo is not None:
            raise CommandError(EXISTS, is_conflict=True)
        store(call, key, _from_header(call, data), "cf.loadchunk")
        return OK
    if cuckoo is None:
        raise CommandError(NOT_FOUND, is_conflict=True)
    place = cuckoo.locate(cursor - len(data))
    if not data or place is None or place[1] + len(data) > place[0].size:
        raise CommandError("Couldn't load chunk!")
    place[0].write(place[1], data)
    call.db.changed(key, "cf.loadchunk")
    return OK


def _from_header(call: Call, data: bytes) -> CuckooFilter:
    """Return an empty filter for the first chunk of SCANDUMP. Raises CommandError if it is refused."""
    if (header := Header.parse(data)) is None:
        raise CommandError("Invalid header")
    try:
        header.checked()
    except ValueError:
        raise CommandError("Couldn't create filter!") from None
    require_room(call, header.size, MAX_FILTER_BYTES, TOO_LARGE)
    return header.build()
