"""Which availability zone each node is in, and what the loss of one zone would cost."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Client
from shoal.cli.tasks import for_each
from shoal.cli.topology.info import parse_info_reply
from shoal.cli.topology.views import LiveNode, Topology
from shoal.cluster.quorum import majority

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


def zone_warnings(view: Topology, zones: Zones) -> Iterator[str]:
    """Name each zone that the cluster could not lose."""
    for primary in view.primaries:
        zone, *others = shard_zones(view, primary, zones)
        if zone is not None and primary.entry.ranges and set(others) <= {zone}:
            yield f"Zone {zone} holds the whole shard of {primary.address}. Add a replica in another zone."
    voters = view.voter_ids
    held = Counter(zones[node.address] for node in view.nodes if node.id in voters and node.address in zones)
    for zone, count in held.items():
        if len(voters) > 1 and len(voters) - count < majority(len(voters)):
            yield (
                f"Zone {zone} holds {count} of the {len(voters)} nodes that vote. "
                "If it is lost, the others are no majority, and cannot fail over."
            )
