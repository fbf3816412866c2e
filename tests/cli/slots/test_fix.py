"""`shoal fix`: its plan, its refusals, and keys that exist on two nodes."""

from __future__ import annotations

from functools import partial

import pytest

from shoal.cli.backup_files import snapshot_name
from shoal.cli.network.addresses import Address
from tests.cli.conftest import Nodes, ask, client, eventually, node_id, shoal
from tests.cli.twins import FIRST_SLOT, Twin, nodes_text, own_line, tag
from tests.support.peers import REDIS7_CLI, REDIS7_SERVER, needs

pytestmark = [pytest.mark.processes, needs(REDIS7_SERVER, REDIS7_CLI)]

SLOT = FIRST_SLOT


@pytest.fixture
def twin(cluster: list[str]) -> Twin:
    return Twin(cluster, [node_id(address) for address in cluster])


def test_a_dry_run_prints_the_plan_and_changes_nothing(twin: Twin) -> None:
    twin.put(0, SLOT, range(3))
    twin.mark(0, SLOT, "MIGRATING", 1)
    twin.mark(1, SLOT, "IMPORTING", 0)
    for number in range(3):
        twin.node(number, "CLUSTER DELSLOTS", 9)
    before = twin.state()
    result = shoal("fix", twin.addresses[0], "--dry-run")
    assert result.status == 1
    assert "Slot [9]: no owner and no keys" in result.lines
    assert f"   finish the move from {twin.addresses[0]} to {twin.addresses[1]}" in result.lines
    document = shoal("fix", twin.addresses[0], "--dry-run", "--json").document
    assert [repair["slot"] for repair in document["repairs"]] == [9, SLOT]
    assert document["repairs"][1]["owner"] == twin.ids[1]
    assert twin.state() == before
    declined = shoal("fix", twin.addresses[0], input="no\n")
    assert (declined.status, twin.state()) == (1, before)
    done = shoal("fix", twin.addresses[0], input="yes\n")
    assert done.status == 0, done.out + done.err
    assert twin.state().owners[SLOT] == [1]


def test_fix_lets_two_owners_resolve_their_conflict_by_gossip(twin: Twin) -> None:
    """The same happens when a primary returns after its replica has taken over."""
    slot = 16383
    twin.put(2, slot, range(3))
    twin.claim(0, slot)
    fixed = shoal("fix", twin.addresses[0], "--yes", "--json")
    assert (fixed.status, fixed.document["repairs"]) == (0, [])
    assert twin.state().owners[slot] == [2]


def test_slots_of_an_unreachable_primary_are_reassigned_only_on_request(twin: Twin, nodes: Nodes) -> None:
    nodes.kill(int(twin.addresses[2].rpartition(":")[2]))
    refused = shoal("fix", twin.addresses[0], "--yes")
    assert refused.status == 1
    assert "--fix-with-unreachable-primaries" in refused.out
    assert not has_all_slots(twin.addresses[0]) or own_line(twin.addresses[0]).endswith(" 0-5460")
    fixed = shoal("fix", twin.addresses[0], "--yes", "--cluster-fix-with-unreachable-primaries")
    assert fixed.status == 0, fixed
    for address in twin.addresses[:2]:
        eventually(partial(has_all_slots, address), "all slots are assigned")
    counts = [node["slot_count"] for node in shoal("check", twin.addresses[0], "--json").document["nodes"]]
    assert sorted(counts) == [8192, 8192]


def has_all_slots(address: str) -> bool:
    return "cluster_slots_assigned:16384" in ask(address, "CLUSTER", "INFO")


def test_a_node_with_the_wrong_owner_is_corrected(twin: Twin) -> None:
    """Gossip cannot correct it, because the wrong owner has the greater epoch."""
    twin.mark(2, SLOT, "NODE", 1)
    fixed = shoal("fix", twin.addresses[0], "--yes")
    assert fixed.status == 0, fixed
    assert twin.agrees()
    assert twin.state().owners[SLOT] == [0]


VALUES = {
    "string": ("SET", "%s", "x"),
    "list": ("RPUSH", "%s", *"abc"),
    "set": ("SADD", "%s", *map(str, range(600))),
    "hash": ("HSET", "%s", *map(str, range(600))),
    "zset": ("ZADD", "%s", *(word for number in range(300) for word in (str(number), f"m{number}"))),
}


def write(twin: Twin, number: int, key: str, value: tuple[str, ...]) -> None:
    with client(twin.addresses[number]) as node:
        node.execute_command("ASKING")
        node.execute_command(*(word.replace("%s", key) for word in value))


def test_equal_values_of_every_type_are_recognized_where_debug_is_not_allowed(twin: Twin) -> None:
    twin.mark(1, SLOT, "IMPORTING", 0)
    for name, value in VALUES.items():
        write(twin, 0, f"{tag(SLOT)}{name}", value)
        pairs = value[2:]
        if name in ("hash", "zset"):
            halves = [pairs[index : index + 2] for index in range(0, len(pairs), 2)]
            pairs = tuple(word for pair in reversed(halves) for word in pair)
        elif name == "set":
            pairs = tuple(reversed(pairs))
        write(twin, 1, f"{tag(SLOT)}{name}", (*value[:2], *pairs))
    fixed = shoal("fix", twin.addresses[0], "--yes", "--force")
    assert fixed.status == 0, fixed
    assert (twin.node(0, "DBSIZE"), twin.node(1, "DBSIZE")) == (5, 0)


@pytest.mark.parametrize("other", [("SET", "%s", "y"), ("RPUSH", "%s", "x"), ("SET", "%s", "x", "EX", "999")])
def test_the_hidden_one_of_two_values_gets_a_new_name(twin: Twin, other: tuple[str, ...]) -> None:
    twin.mark(1, SLOT, "IMPORTING", 0)
    key = f"{tag(SLOT)}key"
    write(twin, 0, key, VALUES["string"])
    write(twin, 1, key, other)
    twin.put(1, SLOT + 1, range(3))
    twin.mark(1, SLOT + 1, "IMPORTING", 0)
    fixed = shoal("fix", twin.addresses[0], "--yes", "--force")
    assert (fixed.status, twin.state().marks) == (0, [])
    (saved,) = twin.node(0, "KEYS", "shoal-conflict:*")
    assert saved.endswith(key) and saved in fixed.out
    read = ("GET", saved) if other[0] == "SET" else ("LINDEX", saved, 0)
    assert (twin.node(0, "GET", key), twin.node(0, *read)) == ("x", other[2])
    assert (twin.node(0, "TTL", saved) > 0) == ("EX" in other)


def test_fix_completes_an_interrupted_create(nodes: Nodes) -> None:
    addresses = nodes.start(3)
    for address in addresses[1:]:
        ask(address, "CLUSTER MEET", *addresses[0].split(":"))
    ask(addresses[0], "CLUSTER ADDSLOTSRANGE", 0, 5460)
    for address in addresses:
        eventually(lambda at=address: nodes_text(at).count("connected") == 3, "all have met")
    fixed = shoal("fix", addresses[1], "--yes")
    assert fixed.status == 0, fixed
    counts = [node["slot_count"] for node in shoal("check", addresses[0], "--json").document["nodes"]]
    assert sorted(counts) == [5461, 5461, 5462]


def test_a_snapshot_name_cannot_escape_the_backup_directory() -> None:
    assert "/" not in snapshot_name(Address("../../etc", 1), "/../id")
