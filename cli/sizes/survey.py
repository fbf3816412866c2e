"""Measures the memory of the keys on all primaries of a cluster, or on a standalone server."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from math import inf

import trio

from shoal.cli.errors import CliError, ConnectionLostError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.sizes.ranking import NodeSizes, Sizes, rank
from shoal.cli.sizes.sampling import Budget, sample_slots, scan_keys
from shoal.cli.sizes.tally import Estimate
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import Cluster, read_info
from shoal.cli.topology.info_fields import keys_by_database
from shoal.cli.topology.key_counts import count_keys, read_slot_statistic
from shoal.cli.topology.standalone import StandaloneGroup, open_any
from shoal.cli.topology.views import LiveNode
from shoal.cluster.slots import home_slot

SAMPLE_SECONDS = 4.0
_ENOUGH_KEYS = 200_000
"""The sample for the prefixes, which the databases of all nodes share."""
_LEAST_KEYS = 20_000


async def survey_sizes(
    seed: Address, credentials: Credentials, *, seconds: float = SAMPLE_SECONDS, slot: int | None = None
) -> Sizes:
    """Measure keys for about `seconds`, and rank what is large. With `inf`, measure every key.

    With a `slot`, only its keys count. A node that fails is left out, and named among the gaps.
    """
    deadline = trio.current_time() + seconds
    async with open_any(seed, credentials) as cluster:
        view = cluster.view
        survey = _Survey(cluster, deadline, slot)
        if isinstance(cluster, StandaloneGroup):
            return rank([await survey.measure(view.nodes[0], cluster.node.keys)])

        async def measure(node: LiveNode) -> NodeSizes:
            databases = {0: node.keys - sum(node.other_databases.values())}
            with suppress(ConnectionLostError):  # measuring then fails too, and reports it
                # The view lacks the databases of Valkey, which shards them like database 0.
                databases |= keys_by_database(await read_info(cluster.connection(node.id), "keyspace"))
            return await survey.measure(node, databases)

        owners = [node for node in view.primaries if survey.slots_of(node)]
        owners.sort(key=lambda node: node.address)
        lost = [each for each in view.lost_primaries if slot is None or each.entry.slot_bits >> slot & 1]
        gaps = [f"{each.address} is left out: {each.reason}" for each in lost]
        return rank(await for_each(owners, measure, at_most=len(owners) or 1), gaps)


@dataclass(frozen=True, slots=True)
class _Survey:
    cluster: Cluster
    deadline: float
    slot: int | None

    def slots_of(self, node: LiveNode) -> list[int]:
        if self.slot is None:
            return node.slots
        return [self.slot] if node.entry.slot_bits >> self.slot & 1 else []

    async def measure(self, node: LiveNode, databases: Mapping[int, int]) -> NodeSizes:
        """Measure a node's databases, given with their keys. Small ones go first, and pass time on."""
        found = NodeSizes(node, has_slots=not isinstance(self.cluster, StandaloneGroup))
        for position, database in enumerate(sorted(databases, key=databases.__getitem__)):
            now = trio.current_time()
            deadline = now + (self.deadline - now) / (len(databases) - position)
            budget = Budget(deadline, self._share_of_sample(databases[database]))
            try:
                if found.has_slots and position == 0:
                    found.reported = await self._read_slot_sizes(node)
                if estimate := await self._measure_database(found, database, databases[database], budget):
                    found.databases[database] = estimate
            except CliError as failure:
                subject = f"Database {database} of {node.address}" if len(databases) > 1 else node.address
                found.gaps.append(f"{subject} is left out: {failure}")
        return found

    def _share_of_sample(self, keys: int) -> float:
        total = max(sum(node.keys for node in self.cluster.view.primaries), keys, 1)
        return inf if self.deadline == inf else max(_ENOUGH_KEYS * keys / total, _LEAST_KEYS)

    async def _read_slot_sizes(self, node: LiveNode) -> dict[int, int] | None:
        slots = self.slots_of(node)
        sizes = await read_slot_statistic(self.cluster.connection(node.id), slots, b"memory-bytes")
        return None if sizes is None else dict(zip(slots, sizes, strict=True))

    async def _measure_database(
        self, found: NodeSizes, database: int, keys: int, budget: Budget
    ) -> Estimate | None:
        """Return None for a whole database that is not in the survey's slot."""
        node = found.node
        if found.has_slots and database and node.has_whole_databases:
            return await self._measure_whole_database(node, database, keys, budget)
        link = self.cluster.connection(node.id)
        await link.select(database)
        if not found.has_slots or self.deadline == inf:
            return await scan_keys(link, keys, budget, by_slot=found.has_slots)
        slots = self.slots_of(node)
        counts = dict(zip(slots, await count_keys(link, slots), strict=True))
        return await sample_slots(link, counts, found.reported, budget)

    async def _measure_whole_database(
        self, node: LiveNode, database: int, keys: int, budget: Budget
    ) -> Estimate | None:
        slot = home_slot(database)
        if slot not in self.slots_of(node):
            return None
        await self.cluster.select(database)
        estimate = await scan_keys(self.cluster.key_connection(node.id), keys, budget)
        estimate.slot_keys = {slot: keys}
        estimate.slot_sizes = {slot: estimate.size}
        return estimate
