"""The plan of a new cluster covers all slots, and spreads each shard across hosts."""

from __future__ import annotations

from fractions import Fraction
from itertools import permutations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address
from shoal.cli.topology.slot_plans import Shard, plan_cluster
from shoal.cluster.plans import apportion, even_ranges
from shoal.cluster.slots import SLOT_COUNT

addresses = st.lists(
    st.builds(Address, st.sampled_from(["h1", "h2", "h3", "h4"]), st.integers(7000, 7020)),
    min_size=1,
    max_size=16,
    unique=True,
)


@given(addresses, st.integers(0, 3))
def test_a_new_cluster_uses_every_node_once_and_covers_every_slot_once(
    nodes: list[Address], replicas: int
) -> None:
    if len(nodes) < replicas + 1:
        with pytest.raises(CliError, match="too few"):
            plan_cluster(nodes, replicas)
        return
    shards = plan_cluster(nodes, replicas)
    used = [address for shard in shards for address in (shard.primary, *shard.replicas)]
    assert sorted(used) == sorted(nodes)
    assert [slot for shard in shards for slot in range(shard.first, shard.last + 1)] == list(
        range(SLOT_COUNT)
    )
    sizes = [shard.last - shard.first + 1 for shard in shards]
    assert max(sizes) - min(sizes) <= 1
    assert all(len(shard.replicas) >= replicas for shard in shards)


@given(addresses.filter(lambda nodes: len(nodes) >= 2))
def test_no_swap_of_two_replicas_improves_the_placement(nodes: list[Address]) -> None:
    shards = plan_cluster(nodes, 1)
    cost = sum(shard.shared_hosts for shard in shards)
    for left, right in permutations(range(len(shards)), 2):
        for i in range(len(shards[left].replicas)):
            for j in range(len(shards[right].replicas)):
                a, b = list(shards[left].replicas), list(shards[right].replicas)
                a[i], b[j] = b[j], a[i]
                changed = dict(enumerate(shards))
                changed[left] = Shard(shards[left].primary, 0, 0, tuple(a))
                changed[right] = Shard(shards[right].primary, 0, 0, tuple(b))
                assert sum(shard.shared_hosts for shard in changed.values()) >= cost


@given(st.integers(2, 5), st.integers(1, 6), st.integers(1, 4))
def test_with_enough_even_hosts_no_shard_shares_one(hosts: int, per_host: int, replicas: int) -> None:
    nodes = [Address(f"h{host}", 7000 + number) for host in range(hosts) for number in range(per_host)]
    if hosts == replicas + 1:
        assert not any(shard.shared_hosts for shard in plan_cluster(nodes, replicas))


def test_a_duplicate_address_is_refused() -> None:
    with pytest.raises(CliError, match="twice"):
        plan_cluster([Address("h", 1), Address("h", 1)], 0)


def test_three_primaries_get_the_ranges_redis_gives_them() -> None:
    assert even_ranges(3) == [(0, 5460), (5461, 10922), (10923, 16383)]


@pytest.mark.slow
@given(st.integers(0, 20000), st.lists(st.fractions(0, 100), min_size=1, max_size=8).filter(any))
def test_shares_add_up_and_are_less_than_one_from_exact(total: int, weights: list[Fraction]) -> None:
    shares = apportion(total, weights)
    assert sum(shares) == total
    for share, weight in zip(shares, weights, strict=True):
        assert abs(share - Fraction(total) * weight / sum(weights)) < 1
