"""`shoal import` and `shoal restore` check the room first, count what arrived, and destroy no key."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import trio

from shoal.cli.commands import import_keys
from shoal.cli.transfer import importer
from shoal.cli.transfer.arrivals import Arrivals
from shoal.cli.transfer.comparison import Comparison
from tests.cli.conftest import Outcome, client, shoal
from tests.processes.nodes import Node, running_cluster, running_node, wait_until
from tests.support.peers import REDIS7_SERVER, needs

pytestmark = pytest.mark.processes

KEYS = 300
"""They take 3 MB."""


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Node]]:
    home = tmp_path_factory.mktemp("servers")
    with (
        running_node(home / "source") as source,
        running_node(home / "target", "--save", "3600 1") as target,
        running_cluster(
            home / "cluster", 2, 0, "--cluster-node-timeout", "300000", "--save", "3600 1"
        ) as shards,
    ):
        yield [source, target, *shards]


def emptied(node: Node) -> Node:
    node.ask("FLUSHALL")
    limit(node, "0", "noeviction")
    return node


@pytest.fixture
def source(servers: list[Node], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Node:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return emptied(servers[0])


@pytest.fixture
def target(servers: list[Node]) -> Node:
    return emptied(servers[1])


@pytest.fixture
def shards(servers: list[Node]) -> list[Node]:
    return list(map(emptied, servers[2:]))


def limit(node: Node, size: str, policy: str = "allkeys-lru") -> None:
    node.ask("CONFIG", "SET", "maxmemory", size, "maxmemory-policy", policy)


def fill(node: Node, prefix: str = "key") -> None:
    with client(node.address) as connection:
        connection.mset({f"{prefix}:{number}": "x" * 10_000 for number in range(KEYS)})


def sizes(*nodes: Node) -> list[int]:
    return [node.ask("DBSIZE") for node in nodes]


def move(source: Node, target: Node, *options: str) -> Outcome:
    return shoal("cli", "--cluster", "import", target.address, "--from", source.address, *options)


def before(monkeypatch: pytest.MonkeyPatch, owner: object, name: str, step: Callable[[], object]) -> None:
    """Run `step` before the first call of a method."""
    original, steps = getattr(owner, name), [step]

    def run(*arguments: object) -> object:
        if steps:
            steps.pop()()
        return original(*arguments)

    monkeypatch.setattr(owner, name, run)


@pytest.mark.parametrize("policy", ["allkeys-lru", "noeviction"])
def test_keys_with_one_hash_tag_must_fit_on_their_primary(source, shards, policy):
    for node in shards:
        limit(node, "2500kb", policy)
    fill(source, "{a}")
    refused = move(source, shards[0])
    assert (refused.status, sizes(source, *shards)) == (1, [KEYS, 0, 0])
    assert f"{shards[1].address} needs about" in refused.err and shards[0].address not in refused.err
    source.ask("FLUSHALL")
    fill(source)
    assert move(source, shards[0]).lines[-1] == f"[OK] Imported {KEYS} keys."
    assert (sizes(source), sum(sizes(*shards))) == ([0], KEYS)


def test_a_forced_import_into_a_small_cache_counts_what_is_held_and_keeps_the_source(source, target):
    fill(source)
    limit(target, "1mb")
    done = move(source, target, "--force", "--copy")
    assert (done.status, "[OK]" in done.out, sizes(source)) == (1, False, [KEYS])
    assert done.lines[-1] == f"Imported {target.ask('DBSIZE')} keys."
    assert (move(source, target, "--force").status, sizes(source)) == (1, [KEYS])
    limit(target, "10mb")
    assert (move(source, target).status, sizes(source, target)) == (0, [0, KEYS])


def test_keys_are_counted_only_after_the_evictions_that_are_due(source, target, monkeypatch):
    """A pause holds the evictions back until the tool waits."""

    def overfill():
        target.ask("CLIENT", "PAUSE", 300_000, "WRITE")
        limit(target, "1mb")
        before(monkeypatch, trio, "sleep", lambda: target.ask("CLIENT", "UNPAUSE"))

    fill(source)
    before(monkeypatch, Arrivals, "count", overfill)
    done = move(source, target, "--copy")
    target.ask("CLIENT", "UNPAUSE")
    assert (done.status, done.lines[-1]) == (1, f"Imported {target.ask('DBSIZE')} keys.")


def test_the_count_does_not_wait_for_ever_for_a_target_with_nothing_to_evict(source, target, monkeypatch):
    fill(source)
    before(monkeypatch, Arrivals, "count", lambda: limit(target, "1mb", "volatile-lru"))
    assert move(source, target, "--copy").lines[-1] == f"[OK] Imported {KEYS} keys."


def test_refused_keys_stay_on_the_source(source, target):
    fill(source)
    limit(target, "1mb", "noeviction")
    done = move(source, target, "--force")
    assert (done.status, "OOM" in done.err, "[OK]" in done.out) == (1, True, False)
    assert len({*source.ask("KEYS", "*"), *target.ask("KEYS", "*")}) == KEYS


@pytest.mark.parametrize("step", [(importer.Importer, "send"), (import_keys, "delete_from_source")])
def test_a_target_that_fills_after_the_check_costs_no_key(source, target, monkeypatch, step):
    fill(source)
    limit(target, "4mb")
    before(monkeypatch, *step, lambda: limit(target, "1mb"))
    done = move(source, target)
    assert (done.status, "the target is full" in done.err, sizes(source)) == (1, True, [KEYS])


def test_a_repeated_import_compares_the_keys_in_batches(source, target, monkeypatch):
    comparisons = []
    read_counterparts = Comparison.read_counterparts

    async def compare(*arguments):
        comparisons.append(arguments)
        return await read_counterparts(*arguments)

    fill(source)
    fill(target)
    monkeypatch.setattr(Comparison, "read_counterparts", compare)
    assert move(source, target, "--copy").lines[-1] == f"[OK] Imported {KEYS} keys."
    assert 0 < len(comparisons) < 10


def test_a_move_deletes_nothing_when_the_target_becomes_a_cache(source, target, monkeypatch):
    fill(source)
    before(monkeypatch, importer.Importer, "send", lambda: limit(target, "1mb"))
    assert (move(source, target).status, sizes(source)) == (1, [KEYS])


def test_no_write_between_the_copy_and_the_deletion_is_lost(source, target, monkeypatch):
    def write():
        source.ask("APPEND", "value", "+")
        source.ask("PERSIST", "expiry")
        target.ask("SET", "target", "new")

    source.ask("MSET", "value", "old", "expiry", "old", "target", "old", "same", "old")
    source.ask("EXPIRE", "expiry", 100_000)
    limit(target, "10mb")
    before(monkeypatch, import_keys, "delete_from_source", write)
    assert move(source, target).status == 0
    assert (sizes(source), target.ask("TTL", "expiry")) == ([0], -1)
    assert target.ask("MGET", "value", "target", "same") == ["old+", "new", "old"]


def test_keys_that_expire_meanwhile_are_not_missing_but_an_eviction_is_an_error(source, target, monkeypatch):
    def expire_and_evict():
        wait_until(lambda: not target.ask("EXISTS", "brief"), "the key has expired")
        target.ask("SET", "other", "x" * 2_000_000, "EX", 100_000)
        wait_until(lambda: not target.ask("EXISTS", "other"), "the other key is evicted")

    source.ask("SET", "lasting", 1)
    source.ask("SET", "brief", 1)
    limit(target, "1mb", "volatile-lru")
    before(monkeypatch, importer.Importer, "send", lambda: source.ask("PEXPIRE", "brief", 500))
    before(monkeypatch, Arrivals, "count", expire_and_evict)
    done = move(source, target, "--copy")
    assert (done.status, done.lines[-1]) == (1, "Imported 1 key.")
    assert "evicted 1 other key" in done.out


@pytest.mark.parametrize("lacking", ["-eval -watch", "-eval -multi", "-del -unlink"])
def test_a_source_that_cannot_delete_safely_keeps_its_keys(source, target, lacking):
    source.ask("SET", "key", 1)
    source.ask("ACL", "SETUSER", "mover", "reset", "on", ">secret", "~*", "+@all", *lacking.split())
    limit(target, "10mb")
    done = move(source, target, "--from-user", "mover", "--from-pass", "secret")
    assert (done.status, "a move needs DEL" in done.err, sizes(source, target)) == (1, True, [1, 1])


@pytest.mark.parametrize(
    "rules",
    ["+info +scan +dump +pttl +del +@transaction", "+@all -del", "+@all -dump"],
)
def test_a_move_needs_only_one_way_to_delete(source, target, rules):
    source.ask("SET", "key", 1)
    source.ask("ACL", "SETUSER", "mover", "reset", "on", ">secret", "~*", *rules.split())
    limit(target, "0")
    done = move(source, target, "--from-user", "mover", "--from-pass", "secret")
    assert (done.status, "keeps" in done.out, sizes(source, target)) == (0, False, [0, 1])


def test_the_source_keeps_the_keys_that_a_cache_does_not_confirm(source, target):
    source.ask("SET", "key", 1)
    target.ask("ACL", "SETUSER", "mover", "reset", "on", ">secret", "~*", "+@all", "-exists")
    limit(target, "10mb")
    done = move(source, target, "--user", "mover", "-a", "secret")
    assert ("has not confirmed" in done.out, sizes(source, target)) == (True, [1, 1])


@pytest.mark.parametrize("policy", ["allkeys-lru", "noeviction"])
def test_a_move_takes_linked_series_and_like_redis_cli_only_database_0(source, target, policy):
    limit(target, "10mb", policy)
    with client(source.address, db=5) as other:
        other.set("key", "five")
    for command in ("TS.CREATE {a}1", "TS.CREATE {a}2", "TS.CREATERULE {a}1 {a}2 AGGREGATION MAX 10"):
        source.ask(*command.split())
    assert move(source, target).lines[-1] == "[OK] Imported 2 keys."
    with client(source.address, db=5) as other:
        assert (other.get("key"), sizes(source, target)) == ("five", [0, 2])


def test_keys_of_a_database_that_the_target_lacks_are_counted(source, shards):
    source.ask("SET", "key", 0)
    with client(source.address, db=5) as other:
        other.mset({"a": 1, "b": 2})
    command = ("import", shards[0].address, "--from", source.address)
    assert shoal(*command, "--json").document["skipped_keys"] == 2
    done = shoal(*command)
    assert (done.status, done.lines[-1]) == (1, "Imported 1 key. Left out 2 keys of other databases.")
    assert shoal(*command, "--match", "k*").status == 0


def test_a_cache_takes_keys_of_unknown_size_only_by_force(source, target):
    source.ask("SET", "key", 1)
    source.ask("ACL", "SETUSER", "mover", "reset", "on", ">secret", "~*", "+@all", "-memory")
    limit(target, "10mb")
    options = ("--copy", "--from-user", "mover", "--from-pass", "secret")
    assert ("may evict" in move(source, target, *options).err, sizes(target)) == (True, [0])
    assert (move(source, target, *options, "--force").status, sizes(target)) == (0, [1])


@pytest.mark.parametrize("files", [("--save", "3600 1"), ("--appendonly", "yes", "--appendfsync", "no")])
def test_moved_keys_survive_a_crash_of_the_target(source, tmp_path, files):
    fill(source)
    with running_node(tmp_path / "target", *files) as target:
        assert (move(source, target).status, sizes(source)) == (0, [0])
        target.kill()
        for log in target.directory.glob("appendonlydir/*.incr.aof"):  # it was never synced
            log.write_bytes(b"")
        target.start()
        assert sizes(target) == [KEYS]


def test_a_move_needs_a_target_that_can_save_and_a_source_that_is_no_cluster(source, shards, tmp_path):
    fill(source)
    with running_node(tmp_path / "target", "--save", "") as target:
        for origin, reason in ((source, "no AOF and no save points"), (shards[0], "a node of a cluster")):
            refused = move(origin, target)
            assert (reason in refused.err, "--cluster-copy" in refused.err, sizes(target)) == (
                True,
                True,
                [0],
            )
        target.ask("CONFIG", "SET", "save", "3600 1")
        (target.directory / "dump.rdb").mkdir()
        assert ("failed to save" in move(source, target).err, sizes(source)) == (True, [KEYS])
        (target.directory / "dump.rdb").rmdir()


def test_a_server_is_not_moved_into_itself(source):
    source.ask("SET", "key", 1)
    assert "is the source itself" in shoal("import", source.port, "--from", source.address, "--replace").err
    assert sizes(source) == [1]


def test_a_user_who_cannot_read_is_told_what_an_import_needs(source, target):
    source.ask("SET", "key", 1)
    source.ask("ACL", "SETUSER", "mover", "reset", "on", ">secret", "~*", "+info", "+scan")
    done = move(source, target, "--from-user", "mover", "--from-pass", "secret")
    assert (done.status, "needs INFO, SCAN, DUMP and PTTL" in done.err) == (1, True)
    assert sizes(source, target) == [1, 0]


def test_restore_checks_the_room_and_counts_what_is_held(source, target, tmp_path):
    fill(source)
    assert shoal("backup", source.address, tmp_path).status == 0
    limit(target, "1mb")
    refused = shoal("restore", target.address, tmp_path)
    assert (refused.status, "will not fit" in refused.err, sizes(target)) == (1, True, [0])
    forced = shoal("restore", target.address, tmp_path, "--force")
    assert (forced.status, forced.lines[-1]) == (1, f"Restored {target.ask('DBSIZE')} keys.")
    limit(source, "4mb")  # keys that replace themselves need no room
    assert shoal("restore", source.address, tmp_path, "--replace").lines[-1] == f"[OK] Restored {KEYS} keys."


@needs(REDIS7_SERVER)
def test_another_kind_of_server_measures_the_keys_itself(target, tmp_path):
    """Redis 7.0 needs over 4 KB for the smallest stream, about twice as much as Shoal."""
    with running_node(tmp_path, command=(str(REDIS7_SERVER),)) as redis:
        with client(redis.address) as connection, connection.pipeline(transaction=False) as pipeline:
            for number in range(1000):
                pipeline.xadd(f"stream:{number}", {"a": "b"})
            pipeline.execute()
        limit(target, "1300kb")
        assert ("will not fit" in move(redis, target).err, sizes(target)) == (True, [0])
        limit(target, "4mb")
        assert (move(redis, target).status, sizes(redis, target)) == (0, [0, 1000])


@needs(REDIS7_SERVER)
def test_a_sample_is_measured_with_its_expiry(target, tmp_path):
    def needed() -> float:
        return float(move(redis, target).err.partition("needs about ")[2].split()[0])

    each = "for n = 1, 8000 do redis.call(ARGV[1], 'key:' .. n, ARGV[2]) end"
    with running_node(tmp_path, command=(str(REDIS7_SERVER),)) as redis:
        redis.ask("EVAL", each, 0, "SET", "x" * 200)
        limit(target, "1300kb")
        lasting = needed()
        redis.ask("EVAL", each, 0, "EXPIRE", 100_000)
        assert needed() > lasting


@needs(REDIS7_SERVER)
def test_a_list_is_not_judged_by_its_first_elements(target, tmp_path):
    with running_node(tmp_path, command=(str(REDIS7_SERVER),)) as redis:
        redis.ask("RPUSH", "list", *["x" * 100_000] * 5, *["y" * 3000] * 400)
        limit(target, "10mb", "noeviction")
        assert redis.ask("MEMORY", "USAGE", "list") > 10 << 20
        assert (move(redis, target).status, sizes(redis, target)) == (0, [0, 1])


@needs(REDIS7_SERVER)
def test_tables_that_are_read_or_written_meanwhile_leave_the_source(target, tmp_path, monkeypatch):
    """A table of Redis begins to grow at 1024 elements, and each read then reorders it."""
    members = [f"member:{number}" for number in range(1030)]

    def use():
        payloads = [redis.ask("DUMP", key) for key in ("read", "hash")]
        for key in ("read", "written", "lasting", "late"):
            redis.ask("SMISMEMBER", key, *members)
        redis.ask("HMGET", "hash", *members)
        assert not {redis.ask("DUMP", key) for key in ("read", "hash")} & set(payloads)
        redis.ask("SADD", "written", "new")
        redis.ask("EXPIRE", "lasting", 200_000)

    compare_keys = Comparison.compare_keys

    async def compare_and_write(comparison, keys):
        outcomes = await compare_keys(comparison, keys)
        if b"late" in keys:
            redis.ask("SADD", "late", "new")
        return outcomes

    with running_node(tmp_path, command=(str(REDIS7_SERVER),)) as redis:
        for key in ("read", "written", "lasting", "late"):
            redis.ask("SADD", key, *members)
        redis.ask("HSET", "hash", *(word for member in members for word in (member, 1)))
        redis.ask("EXPIRE", "lasting", 100_000)
        limit(target, "10mb")
        before(monkeypatch, import_keys, "delete_from_source", use)
        monkeypatch.setattr(Comparison, "compare_keys", compare_and_write)
        assert (move(redis, target, "--pipeline", "10").status, sizes(redis, target)) == (0, [0, 5])
        assert [target.ask("SISMEMBER", key, "new") for key in ("written", "late")] == [1, 1]
        assert target.ask("TTL", "lasting") > 150_000
