"""`--maxmemory`: keep the primaries full, and count what they evict."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import cycle, islice
from random import Random

import trio

from shoal.cli.errors import CliError
from shoal.cli.network.client import Client, connected, open_links
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import expect_text
from shoal.cli.topology.info_fields import parse_info
from shoal.cli.topology.views import Topology
from shoal.cli.torture.faults import RESHARD_SLOTS, owner_of
from shoal.cli.torture.filler import Filler
from shoal.cli.torture.results import FILLER_BYTES
from shoal.cli.torture.testbed import NO_LOGIN, Testbed
from shoal.cli.torture.workload import spread_tags
from shoal.cluster.slots import key_slot

_BATCH_KEYS = 32
_RESIDENT_TAGS = 512
"""Enough to leave some in each shard that are not near a client's slot."""
_TRICKLE_SECONDS = 0.2
_TRICKLE_KEYS = 2
"""How many keys each hash tag gets in that time, during the faults."""


class FullNodes:
    """Keeps the primaries at `maxmemory` with filler keys.

    `view` is the last healthy view of the cluster. During a fault, writes go to the owners in it.
    """

    def __init__(self, testbed: Testbed, view: Topology, seed: int) -> None:
        self._testbed = testbed
        self.view = view
        self._filler = Filler(Random(seed), FILLER_BYTES)
        moving = {key_slot(tag) + offset for tag in testbed.settings.tags for offset in range(RESHARD_SLOTS)}
        self._resident_tags = [tag for tag in spread_tags(_RESIDENT_TAGS) if key_slot(tag) not in moving]
        self._evicted_by_run: dict[str, int] = {}
        self.written_keys = 0
        """Includes the writes that were refused or got no reply."""

    async def fill(self) -> None:
        """Write `maxmemory` bytes to each primary that has a hash tag. Raises CliError."""
        settings = self._testbed.settings
        tags_of: dict[str, list[bytes]] = {}
        for tag in settings.tags:
            tags_of.setdefault(owner_of(self.view, key_slot(tag)).id, []).append(tag)

        async def fill_shard(tags: Sequence[bytes]) -> None:
            for _ in range(0, settings.maxmemory // FILLER_BYTES, 2 * _BATCH_KEYS):
                await self._write(list(islice(cycle(tags), _BATCH_KEYS)))

        await for_each(list(tags_of.values()), fill_shard)

    async def keep_writing(self, tag: bytes) -> None:
        while True:
            await trio.sleep(_TRICKLE_SECONDS)
            with suppress(CliError):
                await self._write([tag] * _TRICKLE_KEYS)

    async def _write(self, tags: Sequence[bytes]) -> None:
        """Write a key for each of these tags of one shard, and as many to a slot that never moves.

        A node cannot evict the keys that it is importing. So a slot that fills its source would not fit.
        """
        owner = owner_of(self.view, key_slot(tags[0]))
        resident = next(tag for tag in self._resident_tags if owner_of(self.view, key_slot(tag)) is owner)
        commands = [self._filler.command(each) for tag in tags for each in (tag, resident)]
        async with connected(self._testbed.by_port[owner.address.port].address, NO_LOGIN) as link:
            self.written_keys += len(commands)
            await link.call_many(commands)

    async def count_evicted(self) -> int:
        """Return the total of evicted keys. A killed process counts with its last reading."""

        async def read(link: Client) -> None:
            info = parse_info(expect_text(await link.call("INFO")))
            self._evicted_by_run[info.get("run_id", "")] = int(info.get("evicted_keys", 0))

        async with open_links([node.address for node in self._testbed.nodes], NO_LOGIN) as links:
            await for_each([links[node.address] for node in self._testbed.nodes], read)
        return sum(self._evicted_by_run.values())

    async def count_keys(self, slot: int) -> int:
        node = self._testbed.by_port[owner_of(self.view, slot).address.port]
        async with connected(node.address, NO_LOGIN) as link:
            count = await link.call("CLUSTER", "COUNTKEYSINSLOT", slot)
        return count if isinstance(count, int) else 0
