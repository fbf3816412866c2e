"""The probabilistic types with limits, replicas and the other features of a node."""

from __future__ import annotations

import tracemalloc
from random import Random

import pytest

from shoal.node.modules.probabilistic import sketch
from shoal.node.resp.writer import encode_command, encode_commands
from shoal.type_kit.nodes import Node
from tests.differential.twin import Ours
from tests.modules.harness import ask, replies
from tests.modules.probabilistic.samples import LARGE, SAMPLES, SMALL
from tests.processes.durable.shards import CLUSTER, DURABLE, create, wait_until_ok
from tests.processes.migration import atomic
from tests.processes.nodes import running_cluster, running_nodes, wait_for_replica, wait_until

NO_ROOM = "OOM the value would not fit within 'maxmemory'"
DEBUG = ("--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0")


def followed():
    """Return a primary, and a function that compares it with its replica."""
    primary, replica = Node(1), Node(2)
    catch_up = replica.follow(primary)
    catch_up()

    def expect_equal():
        catch_up()
        assert replica("DEBUG", "DIGEST") == primary("DEBUG", "DIGEST")
        return replica

    return primary, expect_equal


# --- limits --------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("command", "error"),
    [
        (("BF.RESERVE", "a", 0.01, 4 * 10**9), "ERR Insufficient memory to create filter"),
        (("BF.INSERT", "a", "CAPACITY", 2**63 - 1, "ERROR", 1e-300, "ITEMS", 1), "ERR Insufficient memory"),
        (("BF.RESERVE", "a", 5e-324, 1), "ERR could not create filter"),
        (("BF.RESERVE", "a", 0.1, 1, "EXPANSION", 2**32), "ERR bad expansion"),
        (("CF.RESERVE", "a", 2**63 - 1), "ERR Insufficient memory to create filter"),
        (("CF.RESERVE", "a", 10, "x", "EXPANSION"), "Couldn't parse EXPANSION"),
        (("CMS.INITBYDIM", "a", 2**26, 2), "CMS: Insufficient memory to create the key"),
        (("CMS.INITBYPROB", "a", 5e-324, 0.5), "CMS: invalid init arguments"),
        (("TOPK.RESERVE", "a", 1_000_001), "TopK: invalid k"),
        (("TOPK.RESERVE", "a", 1, 2**32 - 1, 2**32 - 1, 1), "ERR Insufficient memory"),
        (("TDIGEST.CREATE", "a", "COMPRESSION", 100_001), "ERR T-Digest: allocation failed"),
    ],
)
def test_a_value_beyond_the_limits_is_refused(command, error):
    server = Ours()
    assert str(ask(server, *command)).startswith(error)
    assert ask(server, "DBSIZE") == 0


def test_a_filter_of_gigabytes_takes_memory_only_for_the_pages_that_it_writes():
    server = Ours()
    ask(server, "BF.ADD", "imports the code", 1)
    tracemalloc.start()
    replies(server, [("BF.RESERVE", "a", 0.001, 2 * 10**9), ("BF.ADD", "a", 1), ("COPY", "a", "b")])
    replies(server, [("BF.ADD", "b", 2), ("BF.ADD", "a", 3)])
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 8 << 20 < 3 << 30 < ask(server, "MEMORY", "USAGE", "a")
    assert [ask(server, "BF.MEXISTS", key, 1, 2, 3) for key in "ab"] == [[1, 0, 1], [1, 1, 0]]


@pytest.mark.parametrize("name", ["bloom", "cuckoo", "cms", "topk"])
def test_a_reservation_must_fit_within_maxmemory(name):
    server, create = Ours(maxmemory=50 << 20), SAMPLES[name].create
    assert str(ask(server, *create("a", 100_000_000))) == NO_ROOM
    assert ask(server, *create("a", 24_000_000)) == b"OK"
    outcomes = [str(ask(server, *create(key, 24_000_000))) for key in "bcd"]
    assert outcomes[-1] == NO_ROOM
    ask(server, "CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    assert str(ask(server, *create("e", 100_000_000))) == NO_ROOM
    assert ask(server, *create("e", 24_000_000)) == ask(server, "SET", "evicts", "") == b"OK"
    assert server.server.keyspace.evicted and server.server.keyspace.data_bytes < 50 << 20


def test_a_filter_that_may_not_grow_keeps_its_items_and_its_replica_stays_equal():
    primary, expect_equal = followed()
    primary("CONFIG", "SET", "maxmemory", "50mb")
    primary("BF.RESERVE", "a", 0.001, 2, "EXPANSION", 100_000_000)
    primary("CF.RESERVE", "b", 4096, "BUCKETSIZE", 1, "EXPANSION", 32768)
    assert list(map(str, primary("BF.MADD", "a", 1, 2, 3, 1))) == ["True", "True", NO_ROOM, "False"]
    outcomes = primary("CF.INSERT", "b", "ITEMS", 1, 1, 1, 2)
    assert list(map(str, outcomes)) == ["True", "True", NO_ROOM, "True"]
    assert primary("BF.MEXISTS", "a", 1, 2, 3) == [True, True, False]
    expect_equal()


@pytest.mark.slow
def test_one_command_adds_a_bounded_number_of_tables():
    server = Ours()
    ask(server, "CF.RESERVE", "a", 16, "BUCKETSIZE", 1, "MAXITERATIONS", 1)
    assert str(ask(server, "CF.INSERT", "a", "ITEMS", *["same"] * 2050)[-1]) == "Maximum expansions reached"
    assert b" filters:1024 " in ask(server, "CF.DEBUG", "a")


def test_observations_cannot_overflow():
    server = Ours()
    replies(server, [("TDIGEST.CREATE", "a", "COMPRESSION", 5), ("TDIGEST.ADD", "a", 1, 2)])
    outcomes = replies(server, [("TDIGEST.MERGE", "a", 1, "a")] * 52 + [("TDIGEST.ADD", "a", 3)])
    assert outcomes[-3:] == [(b"+", b"OK"), *[(b"-", b"ERR T-Digest: overflow detected")] * 2]


# --- replicas ------------------------------------------------------------------------------------------


def test_directives_shape_new_filters_also_on_a_replica_that_lacks_them():
    primary, expect_equal = followed()
    primary("CONFIG", "SET", "bf-error-rate", "0.125", "bf-initial-size", 7, "bf-expansion-factor", 0)
    primary("CONFIG", "SET", "cf-bucket-size", 4, "cf-initial-size", 8, "cf-max-iterations", 3)
    primary("CONFIG", "SET", "cf-max-expansions", 100)
    primary("BF.ADD", "a", 1)
    primary("CF.ADD", "b", 1)
    for _ in range(2):
        primary("CF.INSERT", "b", "ITEMS", *range(280))
    replica = expect_equal()
    assert replica("BF.DEBUG", "a")[1].endswith(b"capacity:7 size:1 ratio:0.125")
    assert replica("BF.INFO", "a")[b"Expansion rate"] is None
    assert replica("CF.DEBUG", "b").startswith(b"bktsize:4 buckets:2 items:561 ")
    with pytest.raises(AssertionError, match="between 0 and 1"):
        primary("CONFIG", "SET", "bf-error-rate", "1")


def test_a_replica_stays_equal_whoever_reads_a_t_digest():
    (primary, expect_equal), rng = followed(), Random(1)
    primary("TDIGEST.CREATE", "a", "COMPRESSION", 10)
    replica = Node(3)
    catch_up = replica.follow(primary)
    for _ in range(40):
        primary("TDIGEST.ADD", "a", *(rng.random() for _ in range(20)))
        if rng.random() < 0.8:
            catch_up()
            rng.choice((primary, replica))("TDIGEST.QUANTILE", "a", 0.5)
    catch_up()
    assert replica("DUMP", "a") == expect_equal()("DUMP", "a")


def test_a_replica_gets_the_increments_before_a_bad_one():
    primary, expect_equal = followed()
    primary("TOPK.RESERVE", "a", 3)
    first, error = primary("TOPK.INCRBY", "a", "x", 5, "y", -1, "z", 1)
    assert (first, str(error)[:15]) == (None, "TopK: increment")
    assert expect_equal()("TOPK.LIST", "a") == [b"x"]


# --- other features ------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", SAMPLES)
def test_a_category_and_key_patterns_limit_a_user(name):
    server, sample = Ours(), SAMPLES[name]
    replies(
        server, [("ACL", "SETUSER", "ada", "on", "nopass", "~a", "%R~b", f"+@{name}"), ("AUTH", "ada", "")]
    )
    assert [kind for kind, _ in replies(server, [sample.create("a", SMALL), sample.read("a")])] == [
        b"+",
        b"*",
    ]
    for command in (
        sample.create("b", SMALL),
        *(each.read("a") for each in SAMPLES.values() if each != sample),
    ):
        assert str(ask(server, *command)).startswith("NOPERM")
    if name in ("cms", "tdigest"):
        assert "key does not exist" in str(ask(server, f"{name}.MERGE", "a", 1, "b"))
        assert str(ask(server, f"{name}.MERGE", "a", 1, "c")).startswith("NOPERM")


@pytest.mark.parametrize("name", SAMPLES)
def test_a_write_keeps_the_expiry_notifies_and_aborts_a_watching_transaction(name):
    server, sample = Ours(), SAMPLES[name]
    listener = server.server.connect("127.0.0.1:50001", "127.0.0.1:6379")
    server.server.receive(listener, encode_command([b"SUBSCRIBE", b"__keyspace@0__:a"]))
    replies(server, [sample.create("a", SMALL), ("EXPIRE", "a", 1000)])
    ask(server, "CONFIG", "SET", "notify-keyspace-events", "Kd")
    transaction = [("MULTI",), sample.write("a", (3, 4)), ("EXEC",)]
    assert replies(server, [("WATCH", "a"), sample.read("a"), *transaction])[-1][1]
    assert replies(server, [("WATCH", "a"), sample.write("a", (1, 2)), *transaction])[-1][1] is None
    assert b"".join(listener.out).count(sample.info.removesuffix("INFO").lower().encode()) == 2
    assert ask(server, "TTL", "a") > 0


def test_a_script_gets_the_reply_of_its_protocol():
    script = "redis.setresp(tonumber(ARGV[1])) return type(redis.call('BF.ADD', KEYS[1], 'x'))"
    assert [ask(Ours(), "EVAL", script, 1, "a", protocol) for protocol in (2, 3)] == [b"number", b"boolean"]


def fill(node, first):
    for name, sample in SAMPLES.items():
        for size in (SMALL, LARGE):
            key = f"{{tag}}{name}:{size}"
            if not first:
                node.ask(*map(str, sample.create(key, size)))
            node.ask(*map(str, sample.write(key, range(first, first + 100))))
            node.ask(*map(str, sample.read(key)))
            node.ask(*map(str, sample.write(key, range(first + 50, first + 150))))


@pytest.mark.processes
def test_durable_values_survive_a_failover_and_a_restart(tmp_path):
    with running_nodes(tmp_path, 2, *CLUSTER, *DURABLE, *DEBUG, "--appendonly", "yes") as nodes:
        create(nodes)
        wait_until_ok(nodes)
        primary, replica = nodes
        fill(primary, 0)
        digest = primary.ask("DEBUG", "DIGEST")
        replica.ask("CLUSTER", "FAILOVER")
        wait_until(lambda: primary.ask("ROLE")[0] == "slave", "the replica takes over")
        wait_until_ok(nodes)
        assert replica.ask("DEBUG", "DIGEST") == digest
        fill(replica, 1000)
        primary.kill()
        primary.start()
        wait_until_ok(nodes)
        assert primary.ask("DEBUG", "DIGEST") == replica.ask("DEBUG", "DIGEST") != digest


@pytest.mark.processes
def test_values_move_with_their_slot(tmp_path):
    with running_cluster(tmp_path, 2, 1, *DEBUG) as nodes:
        slot = nodes[0].ask("CLUSTER", "KEYSLOT", "tag")
        source, target = nodes[1::-1] if slot >= 8192 else nodes[:2]
        fill(source, 0)
        digest = source.ask("DEBUG", "DIGEST")
        atomic.start(source, target, slot, slot)
        assert atomic.finish(source, target)["state"] == "success"
        assert target.ask("DEBUG", "DIGEST") == digest
        fill(target, 1000)
        wait_for_replica(target.port)
        assert [node.ask("DEBUG", "DIGEST") for node in nodes].count(target.ask("DEBUG", "DIGEST")) == 2


def test_an_expansion_of_0_means_nonscaling():
    node = Node(1)
    node("BF.RESERVE", "a", 0.01, 100, "EXPANSION", 0)
    node("BF.INSERT", "b", "EXPANSION", 0, "ITEMS", "x")
    assert [node("BF.INFO", key)[b"Expansion rate"] for key in "ab"] == [None, None]


@pytest.mark.parametrize(
    ("when", "of_client", "of_redis"), [("clients", 0.25, 0.5), ("always", 0.25, 0.25), ("never", 0.5, 0.5)]
)
def test_the_cap_on_the_error_rate_never_changes_a_filter_that_shoal_has_made(when, of_client, of_redis):
    primary, node = Node(1), Node(2)
    primary("CONFIG", "SET", "bf.cap-error-rate", "never")
    node("CONFIG", "SET", "bf.cap-error-rate", when)
    primary.start_aof()
    primary("BF.RESERVE", "shoal", 0.5, 100, "NONSCALING")
    primary.turn()
    node.load_aof(primary.take_aof() + encode_commands([b"BF.RESERVE redis 0.5 100 NONSCALING".split()]))
    node("BF.RESERVE", "client", 0.5, 100, "NONSCALING")
    rates = [float(node("BF.DEBUG", key)[1].split(b":")[-1]) for key in ("shoal", "client", "redis")]
    assert rates == [0.5, of_client, of_redis]


@pytest.mark.parametrize(
    ("create", "write"),
    [
        (("BF.RESERVE", "a", 1e-100, 100), ("BF.MADD", "a", *range(40))),
        (
            ("CF.RESERVE", "a", 2, "BUCKETSIZE", 1, "MAXITERATIONS", 999),
            ("CF.INSERT", "a", "ITEMS", *"x" * 40),
        ),
        (("TOPK.RESERVE", "a", 1, 1, 1, 0.9), ("TOPK.INCRBY", "a", "x", 300, *("y", 9000) * 9)),
    ],
)
def test_a_replica_gets_only_the_items_before_the_limit_on_work(monkeypatch, create, write):
    monkeypatch.setattr(sketch, "FREE_WORK", 100_000)
    primary, replica = Node(1), Node(2)
    catch_up = replica.follow(primary)
    catch_up()
    primary(*create)
    first, *_, last = primary(*write)
    assert not isinstance(first, Exception) and "too many items" in str(last)
    catch_up()
    assert replica("DEBUG", "DIGEST") == primary("DEBUG", "DIGEST")


def test_a_bloom_filter_pays_for_the_bits_that_it_reads(monkeypatch):
    monkeypatch.setattr(sketch, "FREE_WORK", 100_000)
    server = Ours()
    ask(server, "BF.RESERVE", "a", 1e-300, 2)
    assert ask(server, "BF.MADD", "a", *"xyz") == [1] * 3
    assert ask(server, "BF.MEXISTS", "a", *"xyz", *range(100)) == [1] * 3 + [0] * 100
    assert "too many items" in str(ask(server, "BF.MEXISTS", "a", *"x" * 100))


def test_a_sketch_of_an_extreme_depth_refuses_many_items_before_any_change():
    server = Ours()
    ask(server, "CMS.INITBYDIM", "a", 1, 1_000_000)
    assert "too many items" in str(ask(server, "CMS.INCRBY", "a", *("x", 1) * 100))
    assert ask(server, "CMS.INFO", "a")[-1] == 0


def test_a_bucket_that_lies_in_two_pages_is_searched_whole():
    server, buckets = Ours(), bytes(range(1, 256)) * 256
    ask(server, "CF.RESERVE", "a", len(buckets), "BUCKETSIZE", 255)
    ask(server, "CF.LOADCHUNK", "a", len(buckets) + 1, buckets)
    assert {ask(server, "CF.COUNT", "a", item) for item in range(1500)} == {2}
