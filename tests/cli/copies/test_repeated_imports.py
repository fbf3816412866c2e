"""A repeated `shoal import` sends only changes, and deletes only what it wrote and the source has deleted."""

from __future__ import annotations

import json
import sqlite3
import tarfile
import time
from contextlib import closing
from hashlib import sha256
from pathlib import Path

import pytest

from shoal import Cluster
from shoal.cli.errors import CliError
from shoal.cli.transfer import change_filter, dataset, orphans
from shoal.cli.transfer.importer import Importer
from shoal.cli.transfer.journal import Journal
from shoal.cli.transfer.key_copier import ChangeFinder
from shoal.cli.transfer.lineage import Lineage, _Process
from tests.cli.conftest import shoal
from tests.cli.copies.stand_in import info_has, stand_in
from tests.processes.nodes import running_node, wait_until

pytestmark = pytest.mark.processes

RELEASED_JOURNAL = Path(__file__).with_name("4bc8a32d-journal.tar.gz")
"""Release 0.6.0 wrote it in two killed runs with `--match k:*`. Half of its keys are only in its log."""
JOURNAL_OF_MOVES = Path(__file__).with_name("7eb3bc37-journal.tar.gz")
"""Release 0.7.0 wrote it in a copy of all keys, then moves of `moved*` and, with MIGRATE, `migrated*`."""
WRITES = ("set", "restore", "eval", "pexpire", "del", "unlink")


def copy(source, target, *options):
    return shoal("import", target.address, "--from", source.address, "--json", *options)


def move(source, target, *options):
    return shoal("cli", "--cluster", "import", target.address, "--cluster-from", source.address, *options)


def fill(node, *keys, value="old"):
    node.ask("MSET", *(word for key in keys for word in (key, value)))


def keys_of(node):
    return sorted(node.ask("KEYS", "*"))


def are_equal(a, b):
    return shoal("compare", a.address, b.address).status == 0


def interrupt(*_):
    raise CliError("killed")


@pytest.mark.parametrize("way", ["script", "WATCH", "chunks", "one bucket"])
def test_changes_arrive_and_those_of_the_target_stay_conflicts(pair, monkeypatch, way):
    source, target = pair
    target.ask("ACL", "SETUSER", "tool", "on", ">tool", "~*", "+@all", "-eval" if way == "WATCH" else "+eval")
    login = ("--user", "tool", "-a", "tool")
    if way == "chunks":
        monkeypatch.setattr(dataset, "_BATCH_BYTES", 1)
        monkeypatch.setattr(dataset, "_LARGE_BYTES", 1)
    if way == "one bucket":
        monkeypatch.setattr(change_filter, "_BUCKETS", 1)
    fill(source, "same", "value", "type", "ttl", "persisted", "target", "both", "lost", "gone")
    source.ask("EXPIRE", "persisted", 9000)
    assert copy(source, target, *login).status == 0
    for value in ("new", "newer"):
        fill(source, "value", "both", value, value=value)
        source.ask("DEL", "type", "gone")
        source.ask("RPUSH", "type", value)
        source.ask("EXPIRE", "ttl", 1000 * len(value))
        source.ask("PERSIST", "persisted")
        fill(target, "target", "both", value="theirs")
        target.ask("DEL", "lost")
        report = copy(source, target, *login).document
        assert (report["conflicts"], report["orphaned"]) == (["both", "lost", "target"], ["gone"])
        assert report["imported_keys"] == source.ask("DBSIZE") - 3
        differing = shoal("compare", source.address, target.address, "--json").document["differences"]
        assert [each["key"] for each in differing] == ["both", "gone", "lost", "target"]
    done = copy(source, target, *login, "--replace", "--prune")
    assert (done.status, done.document["pruned_keys"], are_equal(source, target)) == (0, 1, True)


def test_only_what_differs_is_sent_or_indexed(pair, journals):
    source, target = pair
    fill(source, *range(200))
    source.ask("HSET", "hash", "a", 1)
    copy(source, target)
    fill(source, 7, value="new")
    target.ask("CONFIG", "RESETSTAT")
    assert copy(source, target).document["imported_keys"] == 201
    assert {name: target.calls(name) for name in WRITES if target.calls(name)} == {"eval": 1, "restore": 1}
    (path,) = journals.glob("*.sqlite")
    journal = sqlite3.connect(path)
    assert journal.execute("SELECT count(*) FROM copies").fetchone()[0] < 5  # two keys may share a bucket
    journal.close()


def test_keys_that_the_target_has_deleted_stay_deleted_in_every_later_run(pair):
    source, target = pair
    fill(source, *range(400))
    copy(source, target)
    fill(source, *range(400, 700))
    target.ask("DEL", *range(300))
    for _ in range(2):
        done = copy(source, target)
        assert (done.status, len(done.document["conflicts"]), target.ask("DBSIZE")) == (1, 300, 400)
    target.ask("FLUSHALL")
    assert (copy(source, target).status, target.ask("DBSIZE")) == (1, 0)
    assert (copy(source, target, "--replace").status, are_equal(source, target)) == (0, True)


@pytest.mark.parametrize("rules", ["+exists", "-exists"])
def test_a_copy_that_the_target_changes_and_later_deletes_stays_deleted(pair, rules):
    source, target = pair
    target.ask("ACL", "SETUSER", "tool", "on", ">tool", "~*", "+@all", rules)
    login = ("--user", "tool", "-a", "tool")
    fill(source, "changed", "deleted", "same")
    copy(source, target, *login)
    fill(target, "changed", value="theirs")
    target.ask("DEL", "deleted")
    copy(source, target, *login)
    target.ask("DEL", "changed")
    assert (copy(source, target, *login).document["conflicts"], keys_of(target)) == (
        ["changed", "deleted"],
        ["same"],
    )


def test_a_copy_that_has_expired_is_no_conflict(pair):
    source, target = pair
    source.ask("SET", "session", 1, "EX", 9000)
    source.ask("HSET", "fields", "short", 1)
    source.ask("HPEXPIRE", "fields", 1500, "FIELDS", 1, "short")
    source.ask("PEXPIRE", "session", 1500)
    copy(source, target)
    source.ask("SET", "session", 1, "EX", 9000)
    source.ask("HSET", "fields", "lasting", 1)
    wait_until(lambda: not target.ask("EXISTS", "session", "fields"), "the copies have expired")
    assert (copy(source, target).status, are_equal(source, target)) == (0, True)


def test_a_move_after_a_copy_takes_all_keys(pair):
    source, target = pair
    fill(source, "same", "changed", "gone")
    copy(source, target)
    fill(source, "changed", "added", value="new")
    source.ask("DEL", "gone")
    assert copy(source, target, "--prune").status == move(source, target).status == 0
    assert (keys_of(source), keys_of(target)) == ([], ["added", "changed", "same"])
    assert target.ask("GET", "changed") == "new"


def test_a_move_with_replace_overwrites_what_a_trial_has_written_since_a_copy(pair):
    source, target = pair
    fill(source, "key")
    copy(source, target)
    fill(target, "key", value="trial")
    assert move(source, target, "--cluster-replace").status == 0
    assert target.ask("GET", "key") == "old"


def test_replace_restores_an_expiry_that_only_the_target_has_changed(pair):
    source, target = pair
    for node, key, seconds in ((source, "copied", 9000), (source, "found", 9000), (target, "found", 100)):
        node.ask("SET", key, 1, "EX", seconds)
    copy(source, target)
    target.ask("EXPIRE", "copied", 100)
    assert (copy(source, target, "--replace").status, are_equal(source, target)) == (0, True)


def test_an_expiry_that_the_target_has_changed_survives_every_later_run(pair):
    source, target = pair
    for key in ("expiry", "value"):
        source.ask("SET", key, "old", "EX", 1000)
    copy(source, target)
    for key in ("expiry", "value"):
        target.ask("EXPIRE", key, 9000)
    for seconds in (100, 200):
        source.ask("EXPIRE", "expiry", seconds)
        assert copy(source, target).document["conflicts"] == ["expiry", "value"]
    source.ask("SET", "value", "new", "KEEPTTL")
    assert copy(source, target).document["conflicts"] == ["expiry", "value"]
    assert min(target.ask("TTL", key) for key in ("expiry", "value")) > 1000


@pytest.mark.parametrize("elements", [3, 5000], ids=["sparse", "dense"])
def test_counting_a_hyperloglog_is_no_change(pair, elements):
    source, target = pair
    for key in ("same", "added", "gone", "theirs"):
        source.ask("PFADD", key, *range(elements))
    copy(source, target)
    for key in keys_of(target):
        target.ask("PFCOUNT", key)
    assert are_equal(source, target)
    source.ask("PFADD", "added", *range(-99, 0))
    target.ask("PFADD", "theirs", *range(-99, 0))
    source.ask("DEL", "gone")
    report = copy(source, target, "--prune").document
    assert (report["conflicts"], report["pruned_keys"]) == (["theirs"], 1)
    assert target.ask("PFCOUNT", "added") == source.ask("PFCOUNT", "added")


def test_a_field_that_expires_is_no_change(pair):
    source, target = pair
    keys = ("changed", "gone", "same", "their field", "their deletion")
    for key in keys:
        source.ask("HSET", key, "lasting", 1, "short", 2, "long", 3)
        source.ask("HEXPIRE", key, 9000, "FIELDS", 1, "long")
        source.ask("HPEXPIRE", key, 1000, "FIELDS", 1, "short")
    copy(source, target)
    time.sleep(max(source.ask("HPTTL", keys[-1], "FIELDS", 1, "short")[0], 0) / 1000 + 0.05)
    source.ask("HSET", "changed", "lasting", "new")
    source.ask("DEL", "gone")
    target.ask("HSET", "their field", "lasting", "theirs")
    target.ask("HDEL", "their deletion", "long")
    report = copy(source, target, "--prune").document
    assert (report["conflicts"], report["pruned_keys"]) == (["their deletion", "their field"], 1)
    assert target.ask("HGET", "changed", "lasting") == "new"


# --- pruning -------------------------------------------------------------------------------------------


@pytest.mark.parametrize("rules", ["+eval", "-eval"])
def test_only_keys_that_are_as_an_import_wrote_them_are_pruned(pair, monkeypatch, rules):
    async def write_and_delete(side, entries):
        fill(target, "late", value="theirs")
        return await delete_unchanged(side, entries)

    source, target = pair
    target.ask("ACL", "SETUSER", "tool", "on", ">tool", "~*", "+@all", rules)
    gone = ("changed", "found", "late", "ours", "ttl")
    fill(source, "stays", *gone)
    fill(target, "found", "foreign")
    copy(source, target)
    copy(source, target)
    source.ask("DEL", *gone)
    fill(target, "changed", value="theirs")
    target.ask("EXPIRE", "ttl", 9000)
    delete_unchanged = orphans.delete_unchanged
    monkeypatch.setattr(orphans, "delete_unchanged", write_and_delete)
    done = copy(source, target, "--prune", "--user", "tool", "-a", "tool")
    assert (done.status, sorted(done.document["orphaned"])) == (1, ["changed", "found", "late", "ttl"])
    assert keys_of(target) == ["changed", "foreign", "found", "late", "stays", "ttl"]


def test_pruning_spares_moved_keys_and_those_outside_the_patterns(pair):
    source, target = pair
    fill(source, "user:gone", "user:moved", "user:changed", "order:gone", "order:stays")
    copy(source, target)
    move(source, target, "--match", "*moved")
    source.ask("DEL", "user:gone", "order:gone")
    fill(source, "user:changed", value="new")
    assert copy(source, target, "--prune", "--match", "user:*").status == 0
    assert keys_of(target) == ["order:gone", "order:stays", "user:changed", "user:moved"]
    assert copy(source, target, "--prune", "--replace").document["pruned_keys"] == 1
    assert keys_of(target) == ["order:stays", "user:changed", "user:moved"]


@pytest.mark.parametrize("then", ["nothing", "the statistics are reset", "they are hidden"])
def test_an_eviction_is_no_deletion(pair, then):
    source, target = pair
    source.ask("CONFIG", "RESETSTAT")
    fill(source, "changed", "deleted")
    source.ask("SET", "evicted", "x" * 2_000_000, "EX", 9000)
    hides = [info_has("run_id", "redis_version", "db")] if then == "they are hidden" else []
    with stand_in(source, *hides) as address:
        command = ("import", target.address, "--from", address, "--prune", "--json")
        assert shoal(*command).status == 0
        source.ask("CONFIG", "SET", "maxmemory", "1mb", "maxmemory-policy", "volatile-lru")
        wait_until(lambda: not source.ask("EXISTS", "evicted"), "the key is evicted")
        source.ask("CONFIG", "SET", "maxmemory", 0)
        if then == "the statistics are reset":
            source.ask("CONFIG", "RESETSTAT")
        fill(source, "changed", value="new")
        done = shoal(*command, "--force")
        assert (done.status, done.document["orphaned"], "evictions" in done.out) == (1, ["evicted"], True)
        source.ask("DEL", "deleted")
        assert shoal(*command).document["pruned_keys"] == (0 if hides else 1)
    assert (target.ask("EXISTS", "evicted"), target.ask("GET", "changed")) == (1, "new")


def test_an_emptied_database_is_pruned_but_not_an_empty_source(pair):
    source, target = pair
    fill(source, "key")
    source.ask("EVAL", "redis.call('SELECT', 3) redis.call('SET', 'key', 1, 'EX', 9000)", 0)
    copy(source, target)
    source.ask("EVAL", "redis.call('SELECT', 3) redis.call('DEL', 'key')", 0)
    assert (copy(source, target, "--prune").document["pruned_keys"], are_equal(source, target)) == (1, True)
    source.ask("FLUSHALL")
    done = copy(source, target, "--prune")
    assert (done.status, "the source is empty" in done.out, keys_of(target)) == (1, True, ["key"])


@pytest.mark.parametrize(
    "step", [(ChangeFinder, "resolve"), (Journal, "_index_changed"), (Importer, "confirm")]
)
def test_an_interrupted_run_prunes_nothing_and_forgets_nothing(pair, monkeypatch, step):
    source, target = pair
    fill(source, "same", "changed", "gone")
    copy(source, target)
    fill(source, "changed", "added", value="new")
    source.ask("DEL", "gone")
    with monkeypatch.context() as patch:
        patch.setattr(*step, lambda *_, **__: interrupt())
        assert (copy(source, target, "--prune").status, target.ask("EXISTS", "gone")) == (1, 1)
    report = copy(source, target, "--prune").document
    assert (report["ok"], report["imported_keys"], are_equal(source, target)) == (True, 3, True)


# --- restarts ------------------------------------------------------------------------------------------


def test_a_source_that_has_restarted_empty_changes_no_copy(pair, tmp_path):
    _, target = pair
    with running_node(tmp_path / "source", "--save", "") as source:
        fill(source, "lost", "fragment")
        copy(source, target)
        source.kill()
        source.start()
        fill(source, "fragment", value="new")
        for _ in range(2):
            report = copy(source, target, "--prune").document
            assert (report["conflicts"], report["orphaned"]) == (["fragment"], ["lost"])
            assert target.ask("MGET", "lost", "fragment") == ["old", "old"]


@pytest.mark.parametrize("command", ["FLUSHALL", "FLUSHDB"])
def test_a_source_that_was_flushed_and_written_to_changes_no_copy(pair, command):
    source, target = pair
    fill(source, "lost", "fragment")
    copy(source, target)
    source.ask(command)
    fill(source, "fragment", value="new")
    report = copy(source, target, "--prune").document
    assert (report["conflicts"], report["orphaned"]) == (["fragment"], ["lost"])
    assert target.ask("MGET", "lost", "fragment") == ["old", "old"]


def test_a_flush_through_the_proxy_is_no_deletion(pair):
    _, target = pair
    with Cluster(primaries=1, replicas=0, plain=True) as cluster, cluster.plain_client(db=0) as proxy:
        command = "import", target.address, "--from", cluster.plain_url(db=0), "--prune"
        proxy.set("lost", "old")
        assert shoal(*command).status == 0
        proxy.flushdb()
        proxy.set("new", "new")
        assert (shoal(*command).status, target.ask("GET", "lost")) == (1, "old")


@pytest.mark.parametrize("call", ["'FLUSHDB'", "'SWAPDB', 3, 4"])
def test_emptying_one_of_several_databases_is_no_deletion(pair, call):
    source, target = pair
    fill(source, "key")
    source.ask("EVAL", "redis.call('SELECT', 3) redis.call('SET', 'only', 1)", 0)
    copy(source, target)
    source.ask("EVAL", f"redis.call('SELECT', 3) redis.call({call})", 0)
    done = copy(source, target, "--prune")
    assert (done.status, done.document["pruned_keys"], done.document["orphaned"]) == (1, 0, ["only"])


def test_a_restart_of_the_target_revives_nothing_but_an_empty_server_gets_all_keys(pair, tmp_path):
    source, _ = pair
    with running_node(tmp_path / "target") as target:
        fill(source, "deleted", "same")
        copy(source, target)
        target.ask("DEL", "deleted")
        target.ask("SAVE")
        target.kill()
        target.start()
        assert (copy(source, target).document["conflicts"], keys_of(target)) == (["deleted"], ["same"])
        target.kill()
        (target.directory / "dump.rdb").unlink()
        target.start()
        assert (copy(source, target).status, are_equal(source, target)) == (0, True)


def test_a_target_that_has_restarted_is_still_updated_and_pruned(pair, tmp_path):
    source, _ = pair
    with running_node(tmp_path / "target") as target:
        fill(source, "changed", "gone", "gone later", "same")
        copy(source, target)
        target.ask("SAVE")
        target.kill()
        target.start()
        fill(source, "changed", value="new")
        for key in ("gone", "gone later"):
            source.ask("DEL", key)
            assert (copy(source, target, "--prune").status, are_equal(source, target)) == (0, True)


@pytest.mark.parametrize(
    ("now", "is_successor"),
    [
        pytest.param(("run", "new", "", False, 99), True, id="got its first replica"),
        pytest.param(("other", "new", "history", False, 99), True, id="failover"),
        pytest.param(("other", "new", "history", False, 5), False, id="restart from a snapshot"),
        pytest.param(("other", "new", "emptied", False, 99), False, id="failover after an empty restart"),
        pytest.param(("run", "new", "", True, 99), False, id="has copied another primary"),
    ],
)
def test_a_successor_has_run_all_the_time_and_continues_the_history(now, is_successor):
    then = Lineage.decode(Lineage(100, {"a": _Process("run", "history", "", False, 50)}).encode())
    assert Lineage(110, {"b": _Process(*now)}).successors(then) == ({"b"} if is_successor else set())


@pytest.mark.parametrize(
    ("changes", "is_ruled_out"),
    [
        pytest.param({"calls": {"get": 9}}, True, id="has served"),
        pytest.param({"replication_id": "new"}, True, id="got its first replica"),
        pytest.param({"evicted_keys": 4}, False, id="has evicted"),
        pytest.param({"calls": {"get": 1}}, False, id="reset of Redis 6"),
        pytest.param({"last_reset": "calls=1,usec=9"}, False, id="reset"),
        pytest.param({"is_replica": True}, False, id="replica"),
        pytest.param({"run_id": "other", "former_replication_id": "history"}, False, id="failover"),
        pytest.param({"replication_id": "new", "former_replication_id": "other"}, False, id="and back"),
    ],
)
def test_only_unbroken_statistics_of_a_primary_rule_out_evictions(changes, is_ruled_out):
    process = _Process("run", "history", "000", False, 50, {"get": 5}, evicted_keys=3)
    then = Lineage.decode(Lineage(100, {"a": process}).encode())
    assert Lineage(110, {"a": process._replace(**changes)}).rules_out_evictions_since(then) == is_ruled_out


# --- the journal's file --------------------------------------------------------------------------------


def unpack(archive_path, journals, name):
    """Install the files of a released journal under an import's name, and return the path of its entries."""
    stem = sha256(name.encode()).hexdigest()[:16]
    journals.mkdir()
    with tarfile.open(archive_path) as archive:
        for member in archive:
            (journals / member.name.replace("journal", stem)).write_bytes(archive.extractfile(member).read())
    return journals / f"{stem}.sqlite"


def test_the_keys_that_release_0_7_has_moved_are_neither_pruned_nor_overwritten(pair, journals, tmp_path):
    _, target = pair
    with running_node(tmp_path / "source") as source:
        info = source.info()
        path = unpack(JOURNAL_OF_MOVES, journals, f"{info['run_id']}/0/0/{target.info()['run_id']}")
        with closing(sqlite3.connect(path)) as database, database:  # as if this process had been the source
            (text,) = database.execute("SELECT lineage FROM runs").fetchone()
            ((run_id, history, *_),) = json.loads(text)[1].values()
            query = "UPDATE runs SET lineage = replace(replace(lineage, ?, ?), ?, ?)"
            database.execute(query, (run_id, info["run_id"], history, info["master_replid"]))
        recreated = ["migrated:again", "moved:again"]
        moved = ["migrated", "moved", *recreated]
        fill(target, "same", "changed", "gone", *moved)
        fill(source, "same", "revoked")
        fill(source, "changed", *recreated, value="new")
        assert "only copies of the moved values" in copy(source, target, "--replace").err
        for pruned in (1, 0):
            report = copy(source, target, "--prune").document
            assert (report["conflicts"], report["pruned_keys"]) == ([*recreated, "revoked"], pruned)
            assert target.ask("MGET", "changed", "gone", *moved) == ["new", None, *["old"] * 4]
        assert (
            copy(source, target, "--replace", "--force").status
            == copy(source, target, "--replace").status
            == 0
        )


def test_a_journal_of_release_0_6_resumes(pair, journals):
    source, target = pair
    name = f"{source.info()['run_id']}/0/0/{b'k:*'.hex()}/{target.info()['run_id']}"
    unpack(RELEASED_JOURNAL, journals, name)

    def keys(*kinds):
        return [f"k:{place}:{kind}" for place in ("indexed", "logged") for kind in kinds]

    fill(source, *keys("same", "target"))
    fill(source, *keys("source"), value="new")
    fill(target, *keys("same", "source", "gone"))
    fill(target, *keys("target"), value="theirs")
    report = copy(source, target, "--match", "k:*", "--prune").document
    assert (report["conflicts"], report["orphaned"]) == (keys("target"), keys("gone"))
    assert target.ask("MGET", *keys("source")) == ["new", "new"]
    source.ask("DEL", *keys("same"))
    assert copy(source, target, "--match", "k:*", "--prune").document["pruned_keys"] == 2


def test_a_full_journal_names_the_variable_that_moves_it(pair, monkeypatch):
    def limit_and_begin(journal, lineage):
        begin_run(journal, lineage)
        journal._database.execute("PRAGMA max_page_count = 1")

    source, target = pair
    fill(source, *range(500))
    begin_run = Journal.begin_run
    monkeypatch.setattr(Journal, "begin_run", limit_and_begin)
    done = copy(source, target)
    assert (done.status, "disk is full" in done.err, "XDG_STATE_HOME" in done.err) == (1, True, True)


def test_many_new_keys_are_counted_once_and_updated_later(pair):
    source, target = pair
    fill(source, "first")
    copy(source, target)
    fill(source, *range(300))
    assert copy(source, target).document["imported_keys"] == 301
    fill(source, 7, value="new")
    assert (copy(source, target).document["imported_keys"], target.ask("GET", 7)) == (301, "new")
