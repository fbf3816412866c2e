"""Count the keys that nodes hold per slot, including slots that they do not own."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from shoal.cli.errors import ReplyError
from shoal.cli.network.client import Client
from shoal.cli.network.command_table import CommandTable
from shoal.cli.network.replies import Reply
from shoal.cli.tasks import for_each
from shoal.cli.topology.databases import keys_by_home_slot
from shoal.cli.topology.discovery import Cluster, expect_integer, expect_list, expect_ok, expect_text
from shoal.cli.topology.info_fields import parse_info
from shoal.cli.topology.views import LiveNode
from shoal.cluster.slots import SLOT_COUNT, key_slot, slot_ranges

_COUNT_AT_ONCE = 2048
_STATISTICS_AT_ONCE = 512
"""Other clients wait while a node builds the reply."""
_MEASURE_AT_ONCE = 1024
_SAMPLES_PER_SLOT = 8
_MAX_KEYS_PER_SLOT = 10_000
"""A node lists a slot's keys in one reply. So of a larger slot, even a full measurement has only these."""
_FEW_KEYS = 50_000
"""Measuring this many keys takes no longer than sampling a node."""
_OUTLIER_SHARE = 0.001
_EXPLAINED_SHARE = 0.9
_TABLE_BYTES_PER_KEY = 24
"""About what a key takes in the hash tables of Redis or Valkey, which MEMORY USAGE leaves out."""

KeyCounts = Mapping[int, Mapping[str, int]]
"""Slot -> id of a primary that holds keys of it -> number of keys."""


async def count_keys(node: Client, slots: Sequence[int], database: int = 0) -> list[int]:
    """Count a node's keys in each of these slots. Raises ReplyError if it refuses."""
    counts: list[int] = []
    for start in range(0, len(slots), _COUNT_AT_ONCE):
        commands = [("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in slots[start : start + _COUNT_AT_ONCE]]
        if database:  # in one pipeline, because other tasks share the connection
            selected, *replies, _ = await node.call_many([("SELECT", database), *commands, ("SELECT", 0)])
            expect_ok(selected, f"counting the keys of database {database} on {node.address}")
        else:
            replies = await node.call_many(commands)
        counts += [expect_integer(reply, f"counting the keys on {node.address}") for reply in replies]
    return counts


async def total_keys(link: Client, node: LiveNode) -> int:
    """Return a node's key count, slot by slot if it has given no total. Raises ReplyError if it refuses."""
    if node.has_key_count or node.keys:
        return node.keys
    return sum(await count_keys(link, range(SLOT_COUNT)))


async def keys_to_move(cluster: Cluster, node_id: str, slots: Sequence[int]) -> list[int]:
    """Count the keys that move with each slot. A database above 0 moves whole, with its home slot."""
    counts = await count_keys(cluster.connection(node_id), slots)
    whole = keys_by_home_slot(cluster.view.find(node_id))
    return [keys + whole[slot] for slot, keys in zip(slots, counts, strict=True)]


async def bytes_to_move(cluster: Cluster, node_id: str, slots: Sequence[int]) -> list[int]:
    """Estimate the memory that moves with each slot, from the node's statistics if it has them.

    Otherwise its slots are sampled, and the databases above 0 divide the rest of the dataset by their keys.
    A sample misses most large keys. So if it leaves much of the dataset unexplained, every key is measured.
    """
    node = cluster.view.find(node_id)
    link = cluster.connection(node_id)
    if (reported := await read_slot_statistic(link, slots, b"memory-bytes")) is not None:
        return reported
    whole = keys_by_home_slot(node)
    has_databases = not whole.keys().isdisjoint(slots)
    wanted = dict(zip(slots, await count_keys(link, slots), strict=True))
    if not has_databases and sum(wanted.values()) <= _FEW_KEYS:
        sizes = await _measure_slots(link, wanted, _MAX_KEYS_PER_SLOT)
        return [sizes[slot] + wanted[slot] * _TABLE_BYTES_PER_KEY for slot in slots]

    used = parse_info(expect_text(await link.call("INFO", "memory"))).get("used_memory_dataset", "")
    dataset = int(used[:20]) if used.isdecimal() else 0
    others = [slot for slot in node.slots if slot not in wanted]
    counts = wanted | dict(zip(others, await count_keys(link, others), strict=True))
    sizes = await _measure_slots(link, counts, _SAMPLES_PER_SLOT, outlier=dataset * _OUTLIER_SHARE)
    if sizes.total() < dataset * _EXPLAINED_SHARE:
        sizes = await _measure_slots(link, counts if has_databases else wanted, _MAX_KEYS_PER_SLOT)
    rest = max(dataset - sizes.total(), 0)
    sizes.update({slot: keys * _TABLE_BYTES_PER_KEY for slot, keys in wanted.items()})
    return [sizes[slot] + rest * whole[slot] // max(whole.total(), 1) for slot in slots]


async def read_slot_statistic(node: Client, slots: Sequence[int], metric: bytes) -> list[int] | None:
    """Read a metric of CLUSTER SLOT-STATS for each slot, or return None if the node does not report it."""
    values: dict[int, int] = {}
    for start in range(0, len(slots), _STATISTICS_AT_ONCE):
        ranges = slot_ranges(sorted(slots[start : start + _STATISTICS_AT_ONCE]))
        for reply in await node.call_many(
            [("CLUSTER", "SLOT-STATS", "SLOTSRANGE", *each) for each in ranges]
        ):
            if not isinstance(reply, list):
                return None
            for entry in reply:
                match entry:
                    case [int(slot), list(fields)] if metric in fields[:-1]:
                        value = expect_integer(fields[fields.index(metric) + 1], "measuring a slot")
                        values[slot] = max(value, 0)
                    case _:
                        return None
    return [values.get(slot, 0) for slot in slots]


async def _measure_slots(
    node: Client, counts: Mapping[int, int], limit: int, *, outlier: float = 0
) -> Counter[int]:
    """Estimate each slot's bytes from its number of keys, and from the sizes of up to `limit` of them.

    A key of more than `outlier` bytes, if that is given, counts only once.
    """
    sizes = Counter[int]()
    for group in _batches(counts, limit):
        samples = await list_keys(node, group, limit)
        usages = iter(await measure_keys(node, [key for keys in samples for key in keys]))
        for slot, keys in zip(group, samples, strict=True):
            measured = [next(usages) for _ in keys]
            typical = sum(size for size in measured if not 0 < outlier < size)
            sizes[slot] = sum(measured) + typical * max(counts[slot] - len(keys), 0) // max(len(keys), 1)
    return sizes


def _batches(counts: Mapping[int, int], limit: int) -> Iterator[list[int]]:
    """Group the slots that have keys, so that no request keeps other clients waiting."""
    group: list[int] = []
    keys = 0
    for slot, count in counts.items():
        if count:
            group.append(slot)
            keys += min(count, limit)
        if keys >= _MEASURE_AT_ONCE:
            yield group
            group = []
            keys = 0
    if group:
        yield group


async def list_keys(node: Client, slots: Sequence[int], limit: int) -> list[list[bytes]]:
    """List up to `limit` keys of each slot. Raises ReplyError if the node refuses."""
    listed = await node.call_many([("CLUSTER", "GETKEYSINSLOT", slot, limit) for slot in slots])
    return [[key for key in expect_list(keys, "listing keys") if isinstance(key, bytes)] for keys in listed]


async def measure_keys(node: Client, keys: list[bytes]) -> list[int]:
    """Return the bytes of each key, or 0 if it is no longer there. Raises ReplyError if the node refuses."""
    replies = await node.call_many(CommandTable(len(keys), (b"MEMORY", b"USAGE", keys)))
    return [reply if isinstance(reply, int) and reply >= 0 else _size_of_absent(reply) for reply in replies]


def _size_of_absent(reply: Reply) -> int:
    has_moved = isinstance(reply, ReplyError) and reply.code in ("MOVED", "ASK")
    return 0 if reply is None or has_moved else max(expect_integer(reply, "measuring a key"), 0)


async def count_everywhere(cluster: Cluster, slots: Sequence[int]) -> KeyCounts:
    """Count the keys of these slots on all primaries that have loaded. Slots without keys are left out."""
    if not slots:
        return {}
    primaries = [node for node in cluster.view.primaries if node.may_have_keys and not node.is_loading]

    async def count(node: LiveNode) -> Mapping[int, int]:
        link = cluster.connection(node.id)
        if node.has_key_count and node.keys < _COUNT_AT_ONCE and len(slots) == SLOT_COUNT:
            (keys,) = await link.call_many([("KEYS", "*")])  # faster than asking for each slot
            if isinstance(keys, list):
                return Counter(key_slot(key) for key in keys if isinstance(key, bytes))
        return dict(zip(slots, await count_keys(link, slots), strict=True))

    held: dict[int, dict[str, int]] = {}
    for node, counts in zip(primaries, await for_each(primaries, count), strict=True):
        for slot, keys in counts.items():
            if keys:
                held.setdefault(slot, {})[node.id] = keys
    return held
