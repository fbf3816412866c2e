"""The layout of a new cluster: which node gets which role and which slots. No I/O."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address
from shoal.cluster.plans import even_ranges

SAFE_PRIMARIES = 3


class _FailureDomain(NamedTuple):
    """A node's failure domains. Without a zone, its host counts as one."""

    zone: str
    host: str


@dataclass(frozen=True, slots=True)
class Shard:
    """One primary, its slots from `first` to `last` inclusive, and its replicas."""

    primary: Address
    first: int
    last: int
    replicas: tuple[Address, ...]
    hosts: Mapping[Address, str] = field(default_factory=dict, compare=False)
    """As in `plan_cluster`."""

    @property
    def shared_hosts(self) -> int:
        """The number of nodes in the shard minus the number of distinct hosts."""
        hosts = [self.hosts.get(address, address.host) for address in (self.primary, *self.replicas)]
        return len(hosts) - len(set(hosts))


def durable_replicas(replicas: int) -> int:
    """The value of `cluster-durable-replicas` with which a shard survives the loss of any minority."""
    return max(replicas // 2, 1)


def plan_cluster(
    addresses: Sequence[Address],
    replicas_per_primary: int,
    zones: Mapping[Address, str] | None = None,
    hosts: Mapping[Address, str] | None = None,
) -> list[Shard]:
    """Assign roles and slots to the nodes of a new cluster.

    Primaries are picked round-robin across zones and hosts. Where possible, no two nodes of a shard share a
    zone, or else a host. Leftover nodes become extra replicas.

    `hosts` overrides the host in an address, which may be only that of a forwarded port.
    """
    if len(set(addresses)) != len(addresses):
        raise CliError("an address is given twice; name every node once")
    primary_count = len(addresses) // (replicas_per_primary + 1)
    if primary_count < 1:
        raise CliError(
            f"too few nodes for --replicas {replicas_per_primary}; give at least {replicas_per_primary + 1}"
        )
    zones = zones or {}
    hosts = {address: address.host for address in addresses} | dict(hosts or {})
    places = {address: _FailureDomain(zones.get(address, host), host) for address, host in hosts.items()}
    by_host = _interleave(addresses, lambda address: places[address].host)
    interleaved = _interleave(by_host, lambda address: places[address].zone)
    primaries = interleaved[:primary_count]
    spare = interleaved[primary_count:]
    replicas = _place_replicas(primaries, spare, places)
    return [
        Shard(primary, *bounds, tuple(replicas[index]), hosts)
        for index, (primary, bounds) in enumerate(zip(primaries, even_ranges(primary_count), strict=True))
    ]


def _interleave(addresses: Sequence[Address], place_of: Callable[[Address], str]) -> list[Address]:
    """One node of each place, then the next of each, and so on, in the order given."""
    by_place: dict[str, deque[Address]] = {}
    for address in addresses:
        by_place.setdefault(place_of(address), deque()).append(address)
    order: list[Address] = []
    while len(order) < len(addresses):
        order += [queue.popleft() for queue in by_place.values() if queue]
    return order


def _place_replicas(
    primaries: Sequence[Address], spare: Sequence[Address], places: Mapping[Address, _FailureDomain]
) -> list[list[Address]]:
    """Assign replicas round-robin, then swap pairs to separate nodes in one zone or on one host.

    This terminates because every swap lowers `_affinity_penalty`.
    """
    shards: list[list[Address]] = [[primary] for primary in primaries]
    for index, address in enumerate(spare):
        shards[index % len(primaries)].append(address)
    while _exchange_once(shards, places):
        pass
    return [shard[1:] for shard in shards]


def _exchange_once(shards: list[list[Address]], places: Mapping[Address, _FailureDomain]) -> bool:
    """Swap the first pair of replicas whose swap lowers the number of shared zones, or else of hosts."""
    for left in shards:
        if _affinity_penalty(left, places) == 0:
            continue
        for right in shards:
            if right is left:
                continue
            before = _affinity_penalty(left, places) + _affinity_penalty(right, places)
            for i in range(1, len(left)):
                for j in range(1, len(right)):
                    left[i], right[j] = right[j], left[i]
                    if _affinity_penalty(left, places) + _affinity_penalty(right, places) < before:
                        return True
                    left[i], right[j] = right[j], left[i]
    return False


def _affinity_penalty(shard: Sequence[Address], places: Mapping[Address, _FailureDomain]) -> int:
    """Score a shard's anti-affinity violations. A shared zone weighs more than any number of shared hosts."""
    zones = {places[address].zone for address in shard}
    hosts = {places[address].host for address in shard}
    return (len(shard) - len(zones)) * len(places) + len(shard) - len(hosts)
