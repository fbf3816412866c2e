"""Three shards with replicas, an interrupted move between them, and a way to promote a replica."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from tests.cli.conftest import Nodes, ask, client, eventually, node_id, shoal
from tests.cli.slots.slot_keys import fill, keys_in_slots, read
from tests.cli.twins import nodes_text, own_line

SLOTS = range(4)
KEYS = keys_in_slots(SLOTS, 6)


@pytest.fixture
def shards(nodes: Nodes) -> list[str]:
    """Three primaries and a replica of each, in this order."""
    addresses = nodes.start(6)
    assert shoal("create", *addresses, "--replicas", "1", "--yes").status == 0
    lines = {address: own_line(address) for address in addresses}
    primaries = [address for address in addresses if "master" in lines[address]]
    followers = {lines[address].split()[3]: address for address in addresses if "slave" in lines[address]}
    for address in followers.values():  # each test decides when a replica takes over
        ask(address, "CONFIG SET", "cluster-replica-no-failover", "yes")
    return primaries + [followers[node_id(primary)] for primary in primaries]


def port(address: str) -> int:
    return int(address.rpartition(":")[2])


def take_over(replica: str, others: Sequence[str]) -> None:
    """Promote a replica with TAKEOVER, and wait until the other nodes know."""
    ask(replica, "CLUSTER FAILOVER", "TAKEOVER")
    taken = f"{node_id(replica)} "
    for address in others:
        eventually(
            lambda at=address: any(  # type: ignore[misc]
                line.startswith(taken) and "master" in line and len(line.split()) > 8
                for line in nodes_text(at).splitlines()
            ),
            "the successor is known",
        )


def half_move(source: str, target: str, replicas: int = 1) -> None:
    """Open the slots and move half of the keys, like an interrupted reshard."""
    fill(source, KEYS)
    ids = node_id(source), node_id(target)
    for slot in SLOTS:
        ask(target, "CLUSTER SETSLOT", slot, "IMPORTING", ids[0])
        ask(source, "CLUSTER SETSLOT", slot, "MIGRATING", ids[1])
    for key in KEYS[::2]:
        ask(source, "MIGRATE", "127.0.0.1", port(target), key, 0, 5000)
    for address in (source, target):
        with client(address) as link:
            link.wait(replicas, 10_000)


def require_whole(seed: str, owner: str) -> None:
    assert shoal("check", seed, "--search-multiple-owners").status == 0
    assert read(owner, KEYS)
