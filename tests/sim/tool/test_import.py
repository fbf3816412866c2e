"""`shoal import` with clients that keep writing, interruptions, and a target that changes."""

from __future__ import annotations

import signal
import sqlite3
from contextlib import closing
from hashlib import sha1
from unittest.mock import AsyncMock

import pytest

from shoal.cli.commands import import_keys
from shoal.cli.declarations.data import Import
from shoal.cli.errors import CliError, ConnectionLostError
from shoal.cli.network.client import Client
from shoal.cli.transfer import dataset
from shoal.cli.transfer.importer import Importer
from shoal.cli.transfer.journal_files import open_journal
from shoal.cli.transfer.key_writer import KeyWriter
from shoal.cli.values import chunks
from shoal.cluster.slots import home_slot, key_slot
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.node import PLAIN_PORT, PORT, Node
from tests.sim.nodes.tool import run_tool

KEYS = [f"key:{number}" for number in range(12)]
MEMBERS = [f"member:{number}" for number in range(300)]
WRITE = "SET or RESTORE of one of KEYS"
FAR_MS = 4_000_000_000_000
LARGE = {
    "string": [("SET", "large", "".join(MEMBERS))],
    "list": [("RPUSH", "large", *MEMBERS)],
    "set": [("SADD", "large", *MEMBERS)],
    "zset": [("ZADD", "large", *(word for n, name in enumerate(MEMBERS) for word in (str(n / 7), name)))],
    "hash": [
        ("HSET", "large", *MEMBERS, *MEMBERS[::-1]),
        ("HPEXPIREAT", "large", FAR_MS, "FIELDS", 1, "member:7"),
    ],
}


class Scene:
    """A source with KEYS, and a cluster that it cannot reach.

    The simulator has no standalone servers, so the source is a single shard, which serves the same commands.
    The tool runs as `shoal cli --cluster import`, so it moves the keys unless it gets --copy.
    """

    def __init__(self, monkeypatch, replicas=(0, 0), **directives):
        self.cluster = cluster = Cluster(0, replicas, save=((3600, 1),), **directives)
        self.node = Node(
            cluster.network,
            cluster.rng,
            "10.9.9.9",
            cluster.log,
            cluster_single_shard=True,
            cluster_databases=2,
        )
        self.node.start()
        self.source("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        cluster.run(3000)
        cluster.network.cut([self.node.host], [node.host for node in cluster.nodes])
        self.source("MSET", *(word for key in KEYS for word in (key, "old")))
        self.forbid("-migrate")
        self.pipelines = []
        """What the tool has sent to the source."""
        self._monkeypatch = monkeypatch
        self._steps = []
        call_many = Client.call_many

        async def observed(link, commands, **options):
            replies = await call_many(link, commands, **options)
            words = [
                [word.decode("latin-1") if isinstance(word, bytes) else word for word in each[:2]]
                for each in commands
            ]
            if link.address.host == self.node.host:
                self.pipelines.append(words)
            names = {
                WRITE if each[0] in ("SET", "RESTORE") and each[1] in KEYS else each[0] for each in words
            }
            if self._steps and self._steps[0][0] in names:
                self._steps.pop(0)[1]()
            return replies

        def bind_as_redis_cli(command, options, *arguments):
            options.as_redis_cli = True
            return bind(command, options, *arguments)

        bind = Import.bind
        monkeypatch.setattr(Import, "bind", bind_as_redis_cli)
        monkeypatch.setattr(Client, "call_many", observed)

    def source(self, *command):
        return self.cluster.ask(self.node, *command)

    def owner(self, key):
        return self.cluster.owner_of(key_slot(key.encode()))

    def target(self, name, key, *arguments):
        return self.cluster.ask(self.owner(key), name, key, *arguments)

    def values(self):
        return [self.target("GET", key) for key in KEYS]

    def forbid(self, rules):
        self.source("ACL", "SETUSER", "default", *rules.split())

    def after(self, command, step):
        """Run `step` once, when a server has replied to `command` but the tool has not seen it."""
        self._steps.append((command, step))

    def before(self, method, step, owner=Importer, when=lambda argument: True):
        """Run `step` once, before a call of a method whose first argument satisfies `when`."""
        original = getattr(owner, method)

        def run(*arguments, **options):
            if all(map(when, arguments[1:2])):
                self._monkeypatch.setattr(owner, method, original)
                step()
            return original(*arguments, **options)

        self._monkeypatch.setattr(owner, method, run)

    def before_deletion(self, step):
        self.before("delete_from_source", step, import_keys)

    def run(self, *options, database=0, first=None):
        url = f"redis://{self.node.host}:{PORT}/{database}"
        _, report = run_tool(self.cluster, "import", "--from", url, *options, first=first)
        assert not self._steps
        return report

    def run_until_killed(self, *options):
        with pytest.raises(CliError, match="killed"):
            self.run(*options)


def kill():
    raise CliError("killed")


@pytest.fixture(autouse=True)
def journals(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return tmp_path / "shoal-imports"


@pytest.fixture
def scene(monkeypatch):
    return Scene(monkeypatch)


@pytest.fixture
def small_limits(monkeypatch):
    monkeypatch.setattr(dataset, "_BATCH_BYTES", 2000)
    monkeypatch.setattr(dataset, "_LARGE_BYTES", 2000)
    monkeypatch.setattr(chunks, "_CHUNK_BYTES", 500)


# --- a source in use -----------------------------------------------------------------------------------


@pytest.mark.parametrize("rules", ["+@all", "-eval", "-pexpiretime -memory -unlink", "-eval -time -unlink"])
def test_a_key_that_changes_after_its_copy_is_copied_again(scene, rules):
    def write():
        scene.source("SET", "key:0", "new")
        scene.source("EXPIRE", "key:1", 1000)
        scene.source("EXPIRE", "key:2", 9000)
        scene.source("SET", "key:3", "ours")
        scene.target("SET", "key:3", "theirs")

    scene.forbid(rules)
    scene.source("EXPIRE", "key:2", 1000)
    scene.before_deletion(write)
    assert scene.run()["conflicts"] == ["key:3"]
    assert scene.source("KEYS", "*") == ["key:3"]
    assert scene.values()[:4] == ["new", "old", "old", "theirs"]
    assert 0 < scene.target("TTL", "key:1") < 2000 < scene.target("TTL", "key:2")


def test_a_write_just_before_the_transaction_is_not_deleted(scene):
    scene.forbid("-eval")
    scene.after("MULTI", lambda: scene.source("SET", "key:0", "new"))
    scene.run()
    assert (scene.source("DBSIZE"), scene.values()[:2]) == (0, ["new", "old"])


def test_a_delivery_to_a_consumer_just_before_the_transaction_is_not_lost(scene):
    scene.forbid("-eval")
    scene.source("XADD", "jobs", "1-1", "task", "send")
    scene.source("XGROUP", "CREATE", "jobs", "workers", 0)
    scene.after("MULTI", lambda: scene.source("XREADGROUP", "GROUP", "workers", "w", "STREAMS", "jobs", ">"))
    scene.run()
    assert scene.target("XPENDING", "jobs", "workers")[0] == 1
    assert scene.source("DBSIZE") == 0


@pytest.mark.parametrize("rules", ["+eval", "-eval"])
def test_a_write_to_the_target_just_before_an_update_is_kept(scene, rules):
    def write():
        scene.target("SET", "key:0", "theirs")

    scene.cluster.ask(scene.owner("key:0"), "ACL", "SETUSER", "default", rules)
    scene.before_deletion(lambda: scene.source("SET", "key:0", "ours"))
    if rules == "+eval":
        scene.before("_update_by_script", write, KeyWriter, when=bool)
    else:
        scene.after("MULTI", write)
    assert scene.run()["conflicts"] == ["key:0"]
    assert (scene.source("GET", "key:0"), scene.target("GET", "key:0")) == ("ours", "theirs")


def test_a_hot_key_stays_and_is_no_conflict_in_the_next_run(scene):
    scene.before_deletion(lambda: scene.source("APPEND", "key:0", "+"))
    for _ in range(2):
        scene.after("EVAL", lambda: None)  # the attempt to delete it
        scene.after("EVAL", lambda: scene.source("APPEND", "key:0", "+"))
    assert "keeps 1 key" in scene.run()["errors"][-1]
    assert scene.run()["conflicts"] == []
    assert (scene.source("DBSIZE"), scene.target("GET", "key:0")) == (0, "old+++")


def test_a_server_that_was_not_recognized_by_its_run_id_is_not_moved_into_itself(scene, monkeypatch):
    monkeypatch.setattr(import_keys, "_refuse_same_process", AsyncMock())
    scene.source("CONFIG", "SET", "save", "3600 1")
    with pytest.raises(CliError, match="is the source itself"):
        scene.run(first=scene.node)
    assert scene.source("DBSIZE") == len(KEYS)


# --- resuming ------------------------------------------------------------------------------------------


@pytest.mark.parametrize("options", [(), ("--copy",)])
def test_a_resumed_import_destroys_no_value_of_either_side(scene, options):
    scene.before("confirm", kill)
    scene.run_until_killed(*options)
    scene.source("SET", "key:0", "ours")
    scene.target("SET", "key:1", "theirs")
    report = scene.run(*options, first=scene.cluster.nodes[1])
    assert (report["conflicts"], report["imported_keys"]) == (["key:1"], len(KEYS) - 1)
    assert scene.values()[:3] == ["ours", "theirs", "old"]
    assert scene.source("GET", "key:1") == "old"


@pytest.mark.parametrize("value", ["small", "large" * 1000], ids=["small", "large"])
def test_a_journal_does_not_keep_a_copy_from_replacing_a_key(scene, small_limits, value):
    scene.source("SET", "key:0", value)
    scene.before("confirm", kill)
    scene.run_until_killed("--copy")
    scene.cluster.ask(scene.owner("key:0"), "FLUSHALL")
    scene.target("INCR", "key:0")
    scene.run("--copy", "--replace")
    assert scene.target("GET", "key:0") == value


@pytest.mark.parametrize("rules", ["+eval", "-eval"])
def test_keys_that_are_deleted_after_their_copy_are_named(scene, rules):
    def delete():
        scene.source("DEL", "key:1", "key:2")
        scene.target("DEL", "key:2")  # as if it had expired on both sides

    scene.forbid(rules)
    scene.before("confirm", kill)
    scene.run_until_killed()
    scene.source("RENAME", "key:0", "renamed")
    scene.before_deletion(delete)
    assert "since the copy, such as key:0, key:1." in scene.run()["errors"][-1]


def test_a_write_whose_reply_the_killed_tool_never_saw_is_no_conflict(scene):
    scene.after(WRITE, kill)
    scene.run_until_killed()
    for key in KEYS:
        scene.source("SET", key, "new")
    assert (scene.run()["conflicts"], set(scene.values())) == ([], {"new"})


def test_ctrl_c_lets_the_current_batch_finish(scene, journals):
    scene.after(WRITE, lambda: signal.raise_signal(signal.SIGINT))
    with pytest.raises(BaseExceptionGroup) as caught:
        scene.run()
    assert caught.group_contains(KeyboardInterrupt)
    with open_journal(*journals.glob("*.sqlite")) as journal:
        (entries,) = journal.batches_of_earlier_runs()
    assert [bool(entry.incarnation) for entry in entries] == [True] * len(KEYS)


def test_a_key_that_is_created_anew_after_its_move_does_not_replace_the_moved_value(scene):
    scene.after("EVAL", kill)
    scene.run_until_killed()
    assert scene.source("INCR", "key:0") == 1
    assert (scene.run()["conflicts"], set(scene.values())) == (["key:0"], {"old"})


def test_a_key_that_is_created_after_an_unanswered_deletion_does_not_replace_the_moved_value(scene):
    def create_and_lose_the_reply():
        scene.source("SET", "key:0", "new")
        raise ConnectionLostError("lost")

    scene.after("EVAL", create_and_lose_the_reply)
    assert not scene.run()["ok"]
    assert (set(scene.values()), scene.source("KEYS", "*")) == ({"old"}, ["key:0"])


def test_the_journal_of_release_0_5_is_resumed(scene, journals):
    """It has only the table of keys."""
    scene.before("confirm", kill)
    scene.run_until_killed()
    (path,) = journals.glob("*.sqlite")
    path.unlink()
    digest = sha1(b"\x00\x03old").hexdigest()
    with closing(sqlite3.connect(path)) as database, database:
        database.execute(
            "CREATE TABLE copies (key BLOB UNIQUE, source_digest, source_expiry, target_digest, "
            "target_expiry, term, is_created, run)"
        )
        database.execute("INSERT INTO copies VALUES (?, ?, 0, ?, 0, 'x', 1, 1)", (b"key:0", digest, digest))
    scene.source("MSET", "key:0", "new", "key:1", "new")
    assert (scene.run()["conflicts"], scene.values()[:2]) == (["key:1"], ["new", "old"])


def test_a_journal_that_is_in_use_or_damaged_stops_the_import(scene, journals):
    scene.before("confirm", kill)
    scene.run_until_killed()
    (path,) = journals.glob("*.sqlite")
    with open_journal(path), pytest.raises(CliError, match="already running"):
        scene.run()
    path.write_text("damaged" * 1000)
    with pytest.raises(CliError, match="cannot use the import's journal"):
        scene.run()


def test_an_import_works_without_a_place_for_its_journal(scene, journals):
    journals.touch()
    assert "Cannot keep a journal" in scene.run()["warnings"][0]
    assert set(scene.values()) == {"old"}


# --- a target that changes -----------------------------------------------------------------------------


@pytest.mark.parametrize("is_finished", [False, True])
def test_an_import_follows_a_slot_that_moves(scene, is_finished):
    slot = key_slot(b"key:0")
    old = scene.owner("key:0")
    (new,) = set(scene.cluster.nodes) - {old}

    def move_slot():
        scene.cluster.ask(new, "CLUSTER", "SETSLOT", slot, "IMPORTING", old.id)
        scene.cluster.ask(old, "CLUSTER", "SETSLOT", slot, "MIGRATING", new.id)
        for node in (new, old) if is_finished else ():
            scene.cluster.ask(node, "CLUSTER", "SETSLOT", slot, "NODE", new.id)

    scene.after("DUMP", move_slot)
    assert (scene.run()["imported_keys"], scene.source("DBSIZE")) == (len(KEYS), 0)
    assert scene.cluster.ask(new, "CLUSTER", "GETKEYSINSLOT", slot, 9) == ["key:0"]


@pytest.mark.parametrize("moment", ["while copying", "while the replica lags"])
def test_writes_that_a_failover_loses_are_sent_again(monkeypatch, moment):
    scene = Scene(monkeypatch, (1, 0, 0))
    primary, replica = scene.cluster.shards[0]
    for key in KEYS[::2]:
        scene.target("SET", key, "to be replaced")
    scene.cluster.run(100)
    scene.before("send", lambda: scene.cluster.network.cut([primary.host], [replica.host], PORT))
    if moment == "while copying":
        for _ in range(6):
            scene.after(WRITE, lambda: None)
        scene.after(WRITE, primary.kill)
    else:
        scene.before("confirm", lambda: scene.cluster.scheduler.after(3000, primary.kill))
    report = scene.run("--replace", "--pipeline", 1)
    assert not primary.is_alive
    assert (report["imported_keys"], scene.source("DBSIZE"), set(scene.values())) == (len(KEYS), 0, {"old"})


def test_an_import_into_a_whole_database_survives_a_restart_of_its_primary(monkeypatch):
    scene = Scene(
        monkeypatch, cluster_whole_databases=True, cluster_databases=2, cluster_plain_port=PLAIN_PORT
    )
    primary = scene.cluster.owner_of(home_slot(1))
    scene.source("SWAPDB", 0, 1)
    scene.after(WRITE, lambda: (primary.kill(), primary.start()))
    assert scene.run("--pipeline", 4, database=1)["imported_keys"] == len(KEYS)
    assert scene.cluster.ask_all(primary, [("SELECT", 1), ("DBSIZE",)], PLAIN_PORT)[1] == len(KEYS)


def test_no_key_leaves_if_another_server_has_the_number_of_the_plain_port(monkeypatch):
    scene = Scene(
        monkeypatch, cluster_whole_databases=True, cluster_databases=2, cluster_plain_port=PLAIN_PORT
    )
    listeners = scene.cluster.network.listeners
    listeners[scene.cluster.owner_of(home_slot(1)).host, PLAIN_PORT] = listeners[scene.node.host, PORT]
    with pytest.raises(CliError, match="is another server"):
        scene.run(database=1)


def test_the_source_keeps_all_keys_if_the_target_stays_down(scene):
    scene.after(WRITE, scene.cluster.nodes[1].kill)
    with pytest.raises(CliError, match="gave up on the target"):
        scene.run("--timeout", 1)
    assert scene.source("DBSIZE") == len(KEYS)


# --- large values --------------------------------------------------------------------------------------


@pytest.mark.parametrize("type_name", LARGE)
def test_a_large_value_is_copied_compared_and_deleted_without_dump(scene, small_limits, type_name):
    for command in (*LARGE[type_name], ("EXPIRE", "large", 9000)):
        scene.source(*command)
    digest = scene.source("DEBUG", "DIGEST-VALUE", "large")
    scene.run("--copy")
    assert scene.target("TTL", "large") > 8000
    assert (scene.run()["conflicts"], scene.source("DBSIZE")) == ([], 0)
    assert scene.cluster.ask(scene.owner("large"), "DEBUG", "DIGEST-VALUE", "large") == digest
    assert not any(["DUMP", "large"] in pipeline for pipeline in scene.pipelines)
    if type_name == "hash":
        assert scene.target("HPEXPIRETIME", "large", "FIELDS", 1, "member:7") == [FAR_MS]


@pytest.mark.parametrize("rules", ["+@all", "-memory"])
def test_a_batch_is_limited_by_the_size_of_its_values(scene, small_limits, rules):
    scene.forbid(rules)
    for key in KEYS:
        scene.source("SET", key, "x" * 800)
    scene.run("--copy")
    assert max(sum(words[0] == "DUMP" for words in pipeline) for pipeline in scene.pipelines) == 2


def test_a_large_list_that_shifts_while_it_is_read_arrives_whole(scene, small_limits):
    scene.source(*LARGE["list"][0])
    scene.after("LRANGE", lambda: scene.source("LPOP", "large"))
    scene.run("--copy")
    assert scene.target("LRANGE", "large", 0, -1) == MEMBERS[1:]


def test_a_large_set_that_changes_while_it_is_read_is_not_dumped(scene, small_limits):
    scene.source(*LARGE["set"][0])
    scene.after("SADD", lambda: scene.source("SADD", "large", "new"))
    assert "changed while it was read" in scene.run("--copy")["errors"][0]
    assert set(scene.target("SMEMBERS", "large")) >= set(MEMBERS)
    assert not any(["DUMP", "large"] in pipeline for pipeline in scene.pipelines)


def test_a_large_value_starts_again_if_the_target_loses_its_first_chunks(scene, small_limits):
    scene.source(*LARGE["set"][0])
    owner = scene.owner("large")
    scene.after("SADD", lambda: scene.cluster.ask(owner, "DEL", *scene.cluster.ask(owner, "KEYS", "shoal-*")))
    scene.run()
    assert (scene.target("SCARD", "large"), scene.target("TTL", "large")) == (len(MEMBERS), -1)


def test_a_large_value_is_hidden_until_it_is_whole_and_is_copied_again_if_it_changes(scene, small_limits):
    scene.source(*LARGE["list"][0])
    scene.after("RPUSH", kill)
    scene.run_until_killed()
    assert not scene.target("EXISTS", "large")
    scene.before_deletion(lambda: scene.source("LSET", "large", 0, "new"))
    assert (scene.run()["conflicts"], scene.source("DBSIZE")) == ([], 0)
    assert scene.target("LRANGE", "large", 0, -1) == ["new", *MEMBERS[1:]]
    assert not scene.cluster.ask(scene.owner("large"), "KEYS", "shoal-*")
