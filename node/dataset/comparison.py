"""Decide whether a key on another server is a copy of the one that MIGRATE has sent there.

Both errors do harm. After a wrong "same", the source deletes the only key with its value. After a wrong
"different", the target keeps a copy that becomes outdated. So we compare all that a copy keeps on every
server, which is more than DEBUG DIGEST covers, and ignore the rest:

- Hash fields and the messages of idempotent producers that may have expired since they were sent.
- A stream's idle times, and the counters behind its lag, which servers estimate.
- The exact end of the key's TTL. It is sent as a duration, so it ends a little later on the target.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from enum import Enum, auto
from itertools import zip_longest
from struct import pack
from typing import TYPE_CHECKING, NamedTuple, cast

from shoal.node.dataset.digest import contents_digest
from shoal.node.dataset.types.hashes import ExpiringHash, HashValue
from shoal.node.dataset.types.module_values import Float32, ModuleValue, as_text
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.stream_groups import ConsumerGroup
from shoal.node.dataset.types.stream_ids import SEQUENCE_BITS
from shoal.node.dataset.types.stream_producers import DEFAULT_LIMITS
from shoal.node.dataset.types.streams import Stream
from shoal.node.dataset.types.values import HASH, Value, type_of

if TYPE_CHECKING:
    from shoal.node.dataset.array_type import ArrayValue

CLOCK_SKEW_MS = 1000
"""How far the target's clock may be ahead of ours. What expires within this time may be gone there."""


class Verdict(Enum):
    """How the key on the target relates to the one that was sent."""

    SAME = auto()
    DIFFERENT = auto()
    UNDECIDED = auto()
    """It may be the copy, or a key of the target's own. Ours must stay, and is still in doubt."""


class KeyContents(NamedTuple):
    """A key's value and its TTL, which is 0 for a permanent key, and None if the server refuses to tell."""

    value: Value
    ttl_ms: int | None


def compare_copy(sent: KeyContents, found: KeyContents, now_ms: int, elapsed_ms: int = 0) -> Verdict:
    """Compare the key that was sent `elapsed_ms` ago with the one that was found on the target."""
    if type_of(found.value) is not type_of(sent.value):
        return Verdict.DIFFERENT
    if found.ttl_ms is not None and bool(sent.ttl_ms) != bool(found.ttl_ms):
        return Verdict.DIFFERENT
    if not _are_equal(sent.value, found.value, now_ms + CLOCK_SKEW_MS):
        return Verdict.UNDECIDED if _may_be_altered_copy(sent.value, found.value) else Verdict.DIFFERENT
    if sent.ttl_ms is None or found.ttl_ms is None:
        return Verdict.UNDECIDED
    # Outside this range, it is the copy of an earlier MIGRATE, and a client has changed our TTL since.
    shortest_ms = sent.ttl_ms - elapsed_ms - CLOCK_SKEW_MS
    longest_ms = sent.ttl_ms + CLOCK_SKEW_MS
    return Verdict.SAME if shortest_ms <= found.ttl_ms <= longest_ms else Verdict.UNDECIDED


def _may_be_altered_copy(sent: Value, found: Value) -> bool:
    """Whether a RESTORE on Redis or Valkey may have caused the difference between two values of one type.

    They can turn a score of -0 into 0. Redis's modules round the numbers of JSON documents, drop the rules
    of time series, and cut the items of a Top-K at a zero byte.
    """
    if isinstance(sent, SortedSet):
        return _have_same_items(sent, cast(SortedSet, found))  # as numbers, -0 and 0 are equal
    return isinstance(sent, ModuleValue)


def _are_equal(sent: Value, found: Value, cutoff_ms: int) -> bool:
    """Whether two values of one type are equal, apart from the parts that expire by `cutoff_ms`."""
    value_type = type_of(sent)
    if value_type is HASH:
        sent_fields = _live_fields(cast(HashValue, sent), cutoff_ms)
        return sent_fields == _live_fields(cast(HashValue, found), cutoff_ms)
    if isinstance(sent, Stream):
        return _are_equal_streams(sent, cast(Stream, found), cutoff_ms)
    if isinstance(sent, ModuleValue):
        return _have_same_items(_module_items(sent), _module_items(cast(ModuleValue, found)))
    if value_type.name == b"array":  # by name, because the type is imported on first use
        return _are_equal_arrays(cast("ArrayValue", sent), cast("ArrayValue", found))
    return contents_digest(sent) == contents_digest(found)  # it covers strings, lists, sets and sorted sets


def _have_same_items(first: Iterable[object], second: Iterable[object]) -> bool:
    missing = object()
    return all(one == other for one, other in zip_longest(first, second, fillvalue=missing))


def _live_fields(value: HashValue, cutoff_ms: int) -> dict[bytes, tuple[bytes, int | None]]:
    """Return the content and the expiry of each field that outlives `cutoff_ms`."""
    expiries = value.expiries.at if isinstance(value, ExpiringHash) else {}
    fields = {}
    for field, content in value.pairs():
        expiry_ms = expiries.get(field)
        if expiry_ms is None or expiry_ms > cutoff_ms:
            fields[field] = content, expiry_ms
    return fields


def _are_equal_arrays(sent: ArrayValue, found: ArrayValue) -> bool:
    return sent.cursor == found.cursor and _have_same_items(sent.items(), found.items())


def _module_items(value: ModuleValue) -> Iterator[object]:
    """Yield a module's value in a form that saving and loading do not change."""
    for item in value.compared_items():
        if isinstance(item, Float32):
            yield pack("<f", item)  # its text has too few digits
        elif item is not None:
            yield as_text(item)


# --- streams -------------------------------------------------------------------------------------------


def _are_equal_streams(sent: Stream, found: Stream, cutoff_ms: int) -> bool:
    """Whether two streams have the same last ID, producers, groups and entries."""
    if sent.last_id != found.last_id or sent.groups.keys() != found.groups.keys():
        return False
    # The older format has no limits for producers, so the target applies its own defaults.
    if sent.has_newer_state and _producer_limits(sent) != _producer_limits(found):
        return False
    if _live_messages(sent, cutoff_ms) != _live_messages(found, cutoff_ms):
        return False
    for name, group in sent.groups.items():
        if not _have_same_items(_group_items(group), _group_items(found.groups[name])):
            return False
    return _have_same_items(_entries(sent), _entries(found))


def _entries(stream: Stream) -> Iterator[object]:
    for entry_id, pairs in stream.entries():
        yield entry_id, tuple(pairs)


def _group_items(group: ConsumerGroup) -> Iterator[object]:
    """Yield a group's position, its consumers, and the owner and delivery count of each pending entry."""
    yield group.last_id
    for consumer in group.by_name():
        yield consumer.name
    for entry_id, pending in group.pending.pairs():
        owner = None if pending.is_released() else pending.consumer.name
        yield entry_id, owner, pending.deliveries


def _producer_limits(stream: Stream) -> tuple[int, int]:
    producers = stream.producers
    return DEFAULT_LIMITS if producers is None else (producers.duration, producers.max_size)


def _live_messages(stream: Stream, cutoff_ms: int) -> set[tuple[bytes, bytes, int]]:
    """Return the producer, the name and the entry ID of each message that outlives `cutoff_ms`."""
    producers = stream.producers
    if producers is None:
        return set()
    expired_until_ms = cutoff_ms - producers.duration * 1000
    return {
        (name, message, entry_id)
        for name, producer in producers.by_name.pairs()
        for message, entry_id in producer.messages.items()
        if entry_id >> SEQUENCE_BITS > expired_until_ms
    }
