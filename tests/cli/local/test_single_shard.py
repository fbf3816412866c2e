"""The tool on a single shard: with witnesses, several databases and zones."""

from __future__ import annotations

import subprocess
import sys
from contextlib import ExitStack

import pytest
import redis

from shoal.cli.network.addresses import Address
from shoal.cli.topology.single_shard import DIRECTIVES
from shoal.cli.topology.slot_plans import plan_cluster
from tests.cli.conftest import SHOAL_SERVER, Nodes, eventually, shoal, shoal_process
from tests.cli.local.single_shard import USE_THE_SETTINGS, succeeds
from tests.processes.metrics import get
from tests.processes.nodes import ask, running_node
from tests.support.optional import import_or_skip
from tests.support.ports import HOST, free_ports

SINGLE = tuple(word for name, value in DIRECTIVES.items() for word in (f"--{name}", value))


@pytest.fixture
def nodes(tmp_path):
    with ExitStack() as stack:
        yield Nodes(SHOAL_SERVER, tmp_path, stack)


def start(nodes: Nodes, zone: str, *directives: str) -> str:
    return nodes.start(1, *SINGLE, "--availability-zone", zone, *directives)[0]


def client(address: str, db: int = 0) -> redis.Redis:
    return redis.Redis.from_url(f"redis://{address}/{db}", decode_responses=True)


@pytest.mark.processes
def test_a_shard_with_a_witness_is_created_backed_up_filled_and_split(nodes, tmp_path):
    probes = free_ports(2)
    witness = start(nodes, "c", "--cluster-witness", "yes", "--metrics-port", str(probes[0]))
    primary, replica = start(nodes, "a", "--metrics-port", str(probes[1])), start(nodes, "b")
    assert f"Adding witness {witness}" in succeeds(
        "create", witness, primary, replica, "--single-shard", "--yes"
    )
    checked = shoal("check", witness, "--json").document
    roles = {node["address"]: node["role"] for node in checked["nodes"]}
    assert roles == {witness: "witness", primary: "primary", replica: "replica"}
    assert (checked["sound"], checked["availability"]) == (True, [])
    assert [get(port, "/primary") for port in probes] == [(503, "owns no slots\n"), (200, "ok\n")]
    assert "is a witness" in succeeds("why", witness, primary)
    assert "No rebalancing needed" in succeeds("rebalance", primary, "--use-empty-primaries")

    with client(primary) as first, client(primary, 3) as other:
        first.mset({"a": 1, "b": 2})
        other.set("a", 3)
        assert shoal("info", replica, "--json").document["keys"] == 3
        succeeds("backup", replica, tmp_path / "backup")
        first.flushall()
        assert "Restored 3 keys" in succeeds("restore", witness, tmp_path / "backup")
        assert (first.get("a"), other.get("a")) == ("1", "3")
        with running_node(tmp_path / "old") as old, client(old.address, 3) as source:
            source.set("imported", 4)
            succeeds("import", primary, "--from", old.address)
        assert other.get("imported") == "4"
        assert "1 command used keys of several slots" in succeeds("why", "cluster", primary)

        second = start(nodes, "a")
        warning = succeeds("add-node", second, primary)
        assert "only cluster clients work" in warning and "MSET 1" in warning and "keys in db3" in warning
        refused = shoal("reshard", primary, "--to", second, "--ranges", "0-9", "--yes")
        assert refused.status == 1 and "slots cannot move while there are keys in db3" in refused.err
        other.flushdb()
        assert shoal("rebalance", primary, "--use-empty-primaries", input="no\n").status == 1
        assert first.mget("a", "b") == ["1", "2"]
    succeeds("reshard", primary, "--to", second, "--ranges", "0-9", "--yes")
    whole, majority = shoal("check", primary, "--json").document["availability"]
    assert whole.startswith(f"Zone a holds the whole shard of {second}")
    assert majority.startswith("Zone a holds 2 of the 4 nodes that vote")
    added = succeeds("add-node", start(nodes, "b"), primary, "--replica")
    assert f"Automatically selected master {second}" in added


@pytest.mark.processes
def test_two_nodes_are_warned_until_a_third_one_joins(nodes):
    pair, plain = nodes.start(2, *SINGLE), nodes.start(1)[0]
    assert "needs cluster-single-shard yes" in shoal("create", *pair, plain, "--single-shard", "--yes").err
    assert "cannot tell a dead primary from a cut" in succeeds("create", *pair, "--single-shard", "--yes")
    assert "automatic failover is not safe" in succeeds("check", pair[0])
    smaller = nodes.start(1, *SINGLE, "--cluster-databases", "2")[0]
    assert "differ in cluster-databases" in shoal("add-node", smaller, pair[0], "--replica").err
    succeeds("add-node", start(nodes, "", "--cluster-witness", "yes"), pair[0])
    assert shoal("check", pair[0], "--json").document["availability"] == []


@pytest.mark.processes
def test_the_settings_that_status_prints_work_with_tls_and_a_password(tmp_path):
    for package in ("celery", "django_redis"):
        import_or_skip(package)

    place = ("--dir", tmp_path / "shard")
    try:
        options = ("--single-shard", "--tls", "-a", "secret", "--detach", "--port", free_ports(3)[0])
        up = shoal_process("up", *place, *options)
        assert up.status == 0, up.err
        lines = shoal_process("status", *place, "--clients", "-a", "secret").lines
        labels = [line[:11].strip() for line in lines]
        code = [line[11:] for line in lines[labels.index("redis-py") : labels.index("shoal cli")]]
        assert any(line.endswith(" -- --at-least-once-pops yes") for line in code)
        program = "\n".join(code).replace("...", "secret") + USE_THE_SETTINGS
        done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
        assert done.stdout == "1 1 1\n", done.stderr
    finally:
        shoal("down", *place, "--delete")


@pytest.mark.smoke
@pytest.mark.processes
def test_up_gives_each_node_a_sentinel_port(tmp_path):
    place, ports = ("--dir", tmp_path / "shard"), free_ports(3)
    try:
        options = ("--single-shard", "--detach", "--json", "--port", free_ports(3)[0])
        up = shoal_process("up", *place, *options, "--", "--cluster-sentinel-port", ports[0])
        assert up.document["sentinels"] == [f"{HOST}:{port}" for port in ports], up.err
        assert [ask(port, "ROLE") for port in ports] == [["sentinel", ["mymaster"]]] * 3
    finally:
        shoal("down", *place, "--delete")


def test_the_nodes_of_a_shard_are_placed_in_different_zones():
    addresses = [Address(f"10.0.0.{number}", 7000) for number in range(9)]
    for layout in ("aaabbbccc", "abcabcabc", "aabbccabc", "aaaabbbb", "aabbcc"):
        zones, size = dict(zip(addresses, layout, strict=False)), min(len(set(layout)), len(layout) // 3)
        shards = plan_cluster(list(zones), size - 1, zones)
        assert all(len({zones[node] for node in (each.primary, *each.replicas)}) == size for each in shards)
        assert {zones[each.primary] for each in shards} == set(layout)


@pytest.mark.processes
def test_a_primary_that_returns_with_an_empty_folder_rejoins_as_a_replica(nodes, monkeypatch):
    monkeypatch.setenv("REDISCLI_AUTH", "secret")
    secrets = ("--requirepass", "secret", "--masterauth", "secret", "--cluster-secret", "s" * 16)
    directives = (*SINGLE, *secrets, "--cluster-durable-replicas", "1", "--appendonly", "yes")
    addresses = nodes.start(3, *directives)
    create = ("create", *addresses, "--single-shard", "--if-needed", "--yes")
    succeeds(*create)
    with redis.Redis.from_url(f"redis://:secret@{addresses[0]}/3", decode_responses=True) as first:
        first.set("key", "value")
        lost = first.execute_command("CLUSTER MYID")
        nodes.wipe(addresses[0], *directives)
        succeeds(*create)
        assert (first.get("key"), first.role()[0]) == ("value", "slave")
    eventually(
        lambda: all(lost not in succeeds("check", address) for address in addresses), "its id is forgotten"
    )
