"""Which availability zone each node is in, and where a new replica belongs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Client
from shoal.cli.tasks import for_each
from shoal.cli.topology.info import parse_info_reply
from shoal.cli.topology.views import LiveNode, Topology

Zones = Mapping[Address, str]
"""Has only the nodes with an `availability-zone`."""


async def read_zones(links: Sequence[Client]) -> Zones:
    async def read(link: Client) -> str:
        (reply,) = await link.call_many([("INFO", "server")])
        return parse_info_reply(reply).get("availability_zone", "")

    zones = await for_each(links, read)
    return {link.address: zone for link, zone in zip(links, zones, strict=True) if zone}


def shard_zones(view: Topology, primary: LiveNode, zones: Zones) -> list[str | None]:
    """The zone of each node of a shard."""
    return [zones.get(node.address) for node in (primary, *view.replicas_of(primary.id))]


def choose_primary(view: Topology, zone: str | None, zones: Zones) -> LiveNode:
    """Choose the primary for a new replica: one without any, or else one whose shard lacks this zone."""
    if zone is None:
        return view.least_replicated_primary()

    def rank(primary: LiveNode) -> tuple[bool, bool, int]:
        taken = shard_zones(view, primary, zones)
        return len(taken) > 1, zone in taken, len(taken)

    return min(view.primaries, key=rank)
