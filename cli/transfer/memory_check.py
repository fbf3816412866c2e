"""Estimate whether the keys of `shoal import` or `shoal restore` fit on the primaries that will get them.

Every key is measured where it is now, and charged to the owner of its slot. A key that the owner has already
needs no new room. Another kind of server may need several times as much for the same value, or far less. So
it measures a few samples of each size itself, under a name that exists only within one transaction.
"""

from __future__ import annotations

import secrets
from collections import Counter, defaultdict
from collections.abc import Sequence

from shoal.cli.console.output import Printer, refuse_unless_forced
from shoal.cli.errors import ConnectionLostError, ReplyError
from shoal.cli.migration.capacity import Memory, megabytes, read_memory
from shoal.cli.network.client import Client, Command
from shoal.cli.topology.discovery import Cluster, expect_integer, read_info
from shoal.cli.transfer.dataset import MEASURED_ELEMENTS
from shoal.cli.transfer.router import Router
from shoal.cli.transfer.scan import NodeScan, by_owner
from shoal.cli.transfer.selection import ALL_KEYS, Selection
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.slots import key_slot

_SAMPLES_PER_CLASS = 16
_LARGEST_SAMPLE = 256 << 10
_ROOM_FOR_SAMPLES = 4 * _LARGEST_SAMPLE
"""With less, a sample could itself cause an eviction."""
_SAMPLE_TTL_MS = 3_600_000
_KIND_FIELDS = ("shoal_implementation", "valkey_version", "redis_version")


class _Load:
    """The keys for one primary. Sizes within a factor of two form a class."""

    def __init__(self) -> None:
        self.sizes = Counter[int]()
        self.samples: dict[int, dict[bytes, int]] = defaultdict(dict)
        self.replaced = 0

    def add(self, key: bytes, size: int) -> None:
        self.sizes[size.bit_length()] += size
        if size <= _LARGEST_SAMPLE and len(self.samples[size.bit_length()]) < _SAMPLES_PER_CLASS:
            self.samples[size.bit_length()][key] = size


class MemoryCheck:
    """Checks that the keys to import fit within each primary's `maxmemory`.

    Call `read_limits`, then `measure` for each database of each source, then `require`.
    """

    def __init__(self, cluster: Cluster, *, replace: bool, may_write: bool = True) -> None:
        self._cluster = cluster
        self._replace = replace
        self._may_write = may_write
        self._owners = cluster.key_owners()
        self._limited: dict[str, Memory] = {}
        self._needed = Counter[str]()
        self._failure = ""

    async def read_limits(self) -> bool:
        """Return whether any primary has a `maxmemory`. If none has, nothing needs to be measured."""
        for node in self._cluster.view.primaries:
            try:
                if (memory := await read_memory(self._cluster.connection(node.id))).limit:
                    self._limited[node.id] = memory
            except ReplyError as error:
                self._failure = str(error)
        return bool(self._limited)

    async def measure(
        self, source: Router, into: int, slots: int = ALL_SLOTS, selection: Selection = ALL_KEYS
    ) -> None:
        """Add the memory that the source's selected database will need on each primary.

        `into` is the database on the target.
        """
        await self._cluster.select(into)
        self._owners = self._cluster.key_owners()
        for node_id in source.incarnations:
            try:
                await self._measure_node(source.cluster.key_connection(node_id), slots, selection)
            except ConnectionLostError as error:
                self._failure = str(error)

    async def _measure_node(self, source: Client, slots: int, selection: Selection) -> None:
        loads: dict[str, _Load] = defaultdict(_Load)
        try:
            async for keys in NodeScan(source, selection):
                for owner, names in by_owner(keys, self._owners, slots).items():
                    if owner in self._limited:
                        await self._add(source, owner, names, loads[owner])
        except ReplyError as error:
            self._failure = str(error)
        for owner, load in loads.items():
            self._needed[owner] += await self._size_on(owner, source, load) - load.replaced

    async def _add(self, source: Client, owner: str, keys: Sequence[bytes], load: _Load) -> None:
        """Add to `load` the keys that the target will take, and the memory of those that they replace."""
        target = self._cluster.key_connection(owner)
        sizes = await _sizes(source, keys)
        present = await _sizes(target, keys)
        for key, size, old_size in zip(keys, sizes, present, strict=True):
            if size and (self._replace or not old_size):
                load.add(key, size)
                load.replaced += old_size

    async def _size_on(self, owner: str, source: Client, load: _Load) -> int:
        """Estimate the keys' size on their future owner. Samples scale it for another kind of server."""
        target = self._cluster.connection(owner)
        memory = self._limited[owner]
        can_sample = self._may_write and memory.limit - memory.used >= _ROOM_FOR_SAMPLES
        if not can_sample or await _server_kind(source) == await _server_kind(target):
            return load.sizes.total()
        total = 0
        for size_class, size in load.sizes.items():
            source_bytes = 0
            target_bytes = 0
            for key, sample_size in load.samples[size_class].items():
                if measured := await self._measure_sample(owner, source, key):
                    source_bytes += sample_size
                    target_bytes += measured
            total += size * target_bytes // source_bytes if source_bytes else size
        return total

    async def _measure_sample(self, owner: str, source: Client, key: bytes) -> int:
        """Return the size of a key on its future owner, or 0 if that is unknown."""
        kind, payload, ttl = await source.call_many([("TYPE", key), ("DUMP", key), ("PTTL", key)])
        if not isinstance(payload, bytes) or kind == b"TSDB-TYPE":  # a series may name other keys
            return 0
        # The hash tag puts the sample in the slot of the key. The key's own name could belong to a client.
        name = b"%b%b" % (key if b"}" in key else b"{%b}" % key, secrets.token_hex(6).encode())
        target = self._cluster.key_connection(owner)
        if self._owners[key_slot(name)][0] != owner or await target.call_many([("MULTI",)]) != [b"OK"]:
            return 0
        ttl_ms = _SAMPLE_TTL_MS if isinstance(ttl, int) and ttl >= 0 else 0  # an expiry takes room too
        commands = [("RESTORE", name, ttl_ms, payload), _usage(name), ("DEL", name), ("EXEC",)]
        match (await target.call_many(commands))[-1]:
            case [b"OK", int() as size, 1]:
                return size - (len(name) - len(key))
        return 0

    def require(self, printer: Printer, *, force: bool) -> None:
        """Raise CliError if the keys do not fit, or could evict others unnoticed, unless `force` is set."""
        losses = [
            f"The keys will not fit: {self._cluster.connection(owner).address} needs about "
            f"{megabytes(needed)} more, and uses {megabytes(memory.used)} of {megabytes(memory.limit)} "
            f"({memory.policy})."
            for owner, memory in self._limited.items()
            if (needed := self._needed[owner]) > max(memory.limit - memory.used, 0)
        ]
        remedy = "Raise maxmemory."
        if self._failure and not losses:
            doubt = f"Cannot tell whether the keys will fit: {self._failure}"
            if any(memory.evicts for memory in self._limited.values()):
                losses = [f"The target may evict keys to make room. {doubt}"]
                remedy = "Allow INFO and MEMORY USAGE on both sides."
            else:
                printer.line(doubt)  # a full target refuses keys, which is an error
        refuse_unless_forced(printer, losses, f"Nothing was changed. {remedy}", force=force)


def _usage(key: bytes) -> Command:
    return ("MEMORY", "USAGE", key, "SAMPLES", MEASURED_ELEMENTS)


async def _sizes(node: Client, keys: Sequence[bytes]) -> list[int]:
    replies = await node.call_many(list(map(_usage, keys)))
    return [expect_integer(reply or 0, f"measuring a key on {node.address}") for reply in replies]


async def _server_kind(node: Client) -> list[str | None]:
    info = await read_info(node, "server")
    return [info.get(name) for name in _KIND_FIELDS]
