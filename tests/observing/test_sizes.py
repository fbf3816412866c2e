"""`shoal top --sizes`, and the sizes in `shoal why`."""

from __future__ import annotations

from contextlib import contextmanager
from random import Random

import pytest
import redis
import trio

from shoal import Cluster
from shoal.cli.network.addresses import parse_address
from shoal.cli.network.client import Credentials
from shoal.cli.sizes import tally as tallies
from shoal.cli.sizes.prefixes import levels_of, prefix_of
from shoal.cli.sizes.survey import survey_sizes
from shoal.cli.sizes.tally import Estimate, Tally
from shoal.cluster.slots import home_slot, key_slot
from tests.cli.conftest import shoal, shoal_command
from tests.cli.terminals import COLUMNS, on_terminal
from tests.observing.tools import PATIENT
from tests.processes.launcher import SHOAL
from tests.processes.nodes import running_cluster, running_node
from tests.support.patience import DEADLINE_SECONDS
from tests.support.peers import REDIS88_SERVER, VALKEY9_SERVER, needs
from tests.support.ports import HOST

SERVERS = [
    pytest.param(SHOAL, id="shoal"),
    *(
        pytest.param((str(path),), id=path.name, marks=needs(path))
        for path in (VALKEY9_SERVER, REDIS88_SERVER)
    ),
]
HUGE = b"\x1b]0;x\x07[red]\xff" + b"long" * 30
HUGE_TEXT = "\x1b]0;x\x07[red]\\xff" + "long" * 30
VALUES = {
    **{b"user:%d" % (1000 + number): 200 for number in range(9000)},
    **{b"app:cache:%d" % number: 100 for number in range(6000)},
    **{b"jobs:{queue}:%d" % number: 100 for number in range(3000)},
    HUGE: 1_000_000,
}


@contextmanager
def filled(node):
    with redis.Redis(HOST, node.port, protocol=2) as client:
        batch = client.pipeline(transaction=False)
        for key, length in VALUES.items():
            batch.set(key, b"x" * length)
        batch.execute()
        yield client


def smallest_sample(node):
    return trio.run(lambda: survey_sizes(parse_address(node.address), Credentials(), seconds=0))


@pytest.mark.parametrize(
    ("key", "levels"),
    [
        (b"user:1000:cart", [b"user:"]),
        (b"app:v2:session:9f3c", [b"app:", b"app:v2:", b"app:v2:session:"]),
        (b"a:b:c:d:e", [b"a:", b"a:b:", b"a:b:c:"]),
        (b":1:views", [b":", b":1:"]),
        (b"{user1234}:cart", [b"{user"]),
        (b"sess_ab3f", [b"sess_"]),
        (b"key17", [b"key"]),
        (b"greeting", [b""]),
        (b"1a" * 100_000, [b""]),
    ],
    ids=lambda value: str(value)[:24],
)
def test_a_prefix_ends_before_an_id(key, levels):
    assert levels_of(prefix_of(key)) == levels


def test_thinning_keeps_the_sums_and_the_large_keys():
    rng, whole, thinned = Random(1), Tally(), Tally()
    for batch in range(200):
        keys = [b"%c:%d" % (rng.choice(b"aab"), 1000 * batch + number) for number in range(100)]
        sizes = [rng.randrange(50, 150) for _ in keys]
        whole.add([*keys, b"rare:1"], [*sizes, 5000])
        thinned.add([*keys, b"rare:1"], [*sizes, 5000], thin=True)
    assert (thinned.keys, thinned.size, thinned.largest) == (whole.keys, whole.size, whole.largest)
    assert thinned.prefix_sizes == pytest.approx(whole.prefix_sizes, rel=0.1)
    assert thinned.prefix_sizes[b"rare:"] == 200 * 5000


def test_a_huge_key_in_a_sample_is_not_multiplied():
    tally = Tally()
    tally.add([b"blob:1", b"gone:1", *(b"a:%d" % number for number in range(500))], [10**6, 0, *[100] * 500])
    estimate = Estimate(tally.size)
    estimate.add(tally, 20)
    assert estimate.prefix_sizes == {b"blob:": 10**6, b"a:": 10**6}
    assert estimate.size == 2 * 10**6


def test_countless_prefixes_are_merged_without_losing_bytes(monkeypatch):
    monkeypatch.setattr(tallies, "_MAX_PREFIXES", 100)
    names = [bytes([97 + number % 26, 97 + number // 26]) for number in range(400)]
    tally = Tally()
    tally.add(
        [*(b"user:%b:cart" % name for name in names), *(b"%b:cart" % name for name in names)], [10] * 800
    )
    assert len(tally.prefix_sizes) <= 100
    assert sum(size for prefix, size in tally.prefix_sizes.items() if prefix.startswith(b"user:")) == 4000
    assert (sum(tally.prefix_sizes.values()), sum(tally.prefix_keys.values())) == (8000, 800)


@pytest.mark.processes
@pytest.mark.parametrize("server", SERVERS)
def test_a_huge_key_and_a_hash_tag_make_the_largest_slots(tmp_path, monkeypatch, server):
    monkeypatch.setattr("shoal.cli.commands.top.SAMPLE_SECONDS", DEADLINE_SECONDS)
    with running_cluster(tmp_path, 1, command=server) as (node,), filled(node) as client:
        usage = client.memory_usage(HUGE)
        users = 9000 * client.memory_usage("user:1000")
        exact = shoal("top", node.address, "--exact", "--json").document
        default = shoal("top", node.address, "--sizes", "--json").document
        about_slot = shoal("why", key_slot(HUGE), node.address, "--as", "slot", "--json").document
    assert (exact["is_sampled"], exact["measured_keys"]) == (False, len(VALUES))
    assert default["is_sampled"] and default["measured_keys"] < len(VALUES)  # not all keys of the tag
    for found in (exact, default):
        assert [row["slot"] for row in found["slots"][:2]] == [key_slot(HUGE), key_slot(b"queue")]
        assert (found["keys"][0]["key"], found["keys"][0]["bytes"]) == (HUGE_TEXT, usage)
        assert [found["prefixes"][0][name] for name in ("prefix", "bytes", "keys")] == ["user:", users, 9000]
        assert {"app:", "app:cache:", "jobs:{queue}:"} < {row["prefix"] for row in found["prefixes"]}
        assert found["total_keys"] == len(VALUES)
        assert found["total_bytes"] == pytest.approx(exact["total_bytes"], rel=0.02)
    assert about_slot["bytes"] == default["slots"][0]["bytes"]


@pytest.mark.processes
@pytest.mark.parametrize("mode", ["cluster", "standalone"])
def test_a_small_sample_is_not_misled_by_a_hash_tag(tmp_path, monkeypatch, mode):
    monkeypatch.setattr("shoal.cli.sizes.sampling._BATCH_KEYS", 4000 if mode == "cluster" else 1000)
    started = running_cluster(tmp_path, 1) if mode == "cluster" else running_node(tmp_path)
    with started as nodes, filled(node := nodes[0] if mode == "cluster" else nodes):
        exact = shoal("top", node.address, "--exact", "--json").document
        sample = smallest_sample(node)
    assert sample.is_sampled and sample.measured_keys < len(VALUES) / 3
    assert sample.has_exact_slots == (mode == "cluster")
    estimates = {row.prefix: row.bytes for row in sample.prefixes}
    for row in exact["prefixes"]:
        if row["keys"] > 1:
            assert estimates[row["prefix"]] == pytest.approx(row["bytes"], rel=0.15)


@pytest.mark.processes
def test_whole_databases_a_terminal_and_a_missing_shard():
    with Cluster(plain=True, primaries=2, replicas=0, config=PATIENT) as cluster:
        seed, other = cluster.primaries
        with cluster.plain_client(1) as client:
            client.mset({HUGE: "x" * 50_000, "a:1": 1})
        with cluster.client() as client:
            client.set("b", "x" * 2000)
        address = f"{HOST}:{seed.port}"
        found = shoal("top", address, "--sizes", "--json").document
        assert [(row["slot"], row["keys"]) for row in found["slots"]] == [(home_slot(1), 2), (3300, 1)]
        assert [(row["database"], row["slot"]) for row in found["keys"][:2]] == [(1, home_slot(1)), (0, 3300)]

        status, lines = on_terminal(shoal_command("top", address, "--sizes"))
        assert status == 0 and max(map(len, lines)) <= COLUMNS
        assert lines[lines.index("Keys") + 1].startswith(r"  \x1b]0;x\x07[red]\xff")
        assert "█" * 10 in lines[1] and lines[-1].endswith("in 3 keys. Every key was measured.")

        assert "The key takes 2." in shoal("why", "b", address).out
        assert "Database 0 has no such key." in shoal("why", "a:1", address).lines
        assert shoal("why", "a:1", f"redis://{address}/1", "--json").document["bytes"] > 0
        assert "Slot 5 has no keys." in shoal("why", 5, address).lines

        with seed.client() as client:
            client.execute_command("ACL", "SETUSER", "viewer", "on", ">x", "~*", "+@all", "-memory")
        login = ("--user", "viewer", "-a", "x")
        assert "NOPERM" in shoal("top", address, "--sizes", *login).out
        assert shoal("why", "b", address, "--json", *login).document["bytes"] is None

        cluster.kill(other)
        partial = shoal("top", address, "--sizes", "--json")
        assert (partial.status, partial.document["total_keys"]) == (1, 1)
        assert partial.document["gaps"][0].startswith(f"{HOST}:{other.port} is left out")


@pytest.mark.processes
@needs(VALKEY9_SERVER)
def test_the_sharded_databases_of_valkey_count(tmp_path):
    with running_cluster(tmp_path, 1, 0, "--cluster-databases", "4", command=(str(VALKEY9_SERVER),)) as (
        node,
    ):
        with redis.Redis(HOST, node.port, db=2, protocol=2) as client:
            client.set("b", "x")
        found = shoal("top", node.address, "--sizes", "--json").document
    assert [(row["key"], row["database"], row["slot"]) for row in found["keys"]] == [("b", 2, 3300)]
