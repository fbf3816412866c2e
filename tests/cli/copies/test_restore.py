"""`shoal backup` keeps an earlier backup, and `shoal restore` checks before it changes anything."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from shoal.cli.embedded import Cluster, Server
from shoal.cli.embedded.snapshot_reader import SnapshotReader
from shoal.cli.file_checks import aof_files
from shoal.cli.transfer.arrivals import Arrivals
from shoal.cli.transfer.key_restorer import KeyRestorer
from shoal.cluster.slots import key_slot
from shoal.cluster.state.handoff_state import (
    HANDOFFS_FIELD,
    WITHHELD_HANDOFFS_FIELD,
    Handoff,
    Stage,
    format_handoffs,
)
from shoal.node.persistence import doubt_format
from shoal.node.persistence.module_encoding import encode_saved
from shoal.node.persistence.rdb_primitives import encode_string
from shoal.node.server.state.remembered_pops import FIELD as POPS_FIELD
from shoal.node.server.state.remembered_pops import Pop
from tests.cli.conftest import shoal
from tests.processes.nodes import PATIENT_MS
from tests.support.patience import DEADLINE_SECONDS

pytestmark = pytest.mark.processes

DATA = {"a": b"in the second shard", "b": b"in the first shard"}
PATIENT = {"cluster-node-timeout": PATIENT_MS}


@pytest.fixture(scope="module")
def shared() -> Iterator[Cluster]:
    with Cluster(primaries=2, replicas=0, config=PATIENT) as cluster:
        yield cluster


@pytest.fixture
def emptied(shared: Cluster, tmp_path: Path) -> Cluster:
    """An empty cluster, with a backup of DATA in `tmp_path`."""
    shared.reset()
    with shared.client() as client:
        client.mset_nonatomic(DATA)
    assert shoal("backup", shared.url, tmp_path).status == 0
    shared.reset()
    return shared


def refused_then_forced(cluster: Cluster, source: Path, loss: str) -> None:
    """Check that a restore changes nothing because of this loss, and that --force accepts and states it."""
    before = contents(cluster)
    refused = shoal("restore", cluster.url, source, "--yes")
    assert (refused.status, loss in refused.err, contents(cluster)) == (1, True, before), refused
    forced = shoal("restore", cluster.url, source, "--force", "--json")
    assert (forced.status, loss in str(forced.document["accepted_losses"])) == (0, True), forced


def contents(cluster: Cluster) -> dict[str, bytes]:
    with cluster.client() as client:
        return {key: value for key in DATA if (value := client.get(key))}


def test_a_backup_is_replaced_only_on_request_and_by_a_whole_one(emptied, tmp_path):
    files = {path: path.read_bytes() for path in tmp_path.iterdir()}
    assert "holds a backup" in shoal("backup", emptied.url, tmp_path).err
    emptied.kill(emptied.nodes[1])
    assert "was not replaced" in shoal("backup", emptied.url, tmp_path, "--replace").err
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == files
    emptied.reset()
    assert shoal("backup", emptied.url, tmp_path, "--replace").status == 0
    assert "Restored 0 keys" in shoal("restore", emptied.url, tmp_path).out


@pytest.mark.parametrize("size", [0, -20])
def test_a_damaged_last_snapshot_is_found_before_any_key_is_restored(emptied, tmp_path, size):
    (snapshot,) = tmp_path.glob(f"*{emptied.nodes[1].id}.rdb")
    snapshot.write_bytes(snapshot.read_bytes()[:size])
    assert f"{snapshot}; nothing was restored" in shoal("restore", emptied.url, tmp_path).err
    assert contents(emptied) == {}


def test_a_dry_run_names_what_would_be_overwritten_and_changes_nothing(emptied, tmp_path):
    with emptied.client() as client:
        client.set("a", "newer")
    report = shoal("restore", emptied.url, tmp_path, "--dry-run", "--replace", "--json").document
    assert (report["ok"], report["restored_keys"], report["conflicts"]) == (True, 2, ["a"])
    assert contents(emptied) == {"a": b"newer"}


def test_a_restore_fails_if_a_primary_has_restarted_since_it_got_keys(emptied, tmp_path, monkeypatch):
    async def restart_and_confirm(restorer):
        emptied.kill(emptied.nodes[1])
        emptied.restart(emptied.nodes[1])
        await confirm(restorer)

    confirm = KeyRestorer.confirm
    monkeypatch.setattr(KeyRestorer, "confirm", restart_and_confirm)
    done = shoal("restore", emptied.url, tmp_path)
    assert (done.status, "so it may lack keys" in done.err) == (1, True)


def test_one_temporary_server_reads_all_snapshots(emptied, tmp_path, monkeypatch):
    start = Mock(wraps=SnapshotReader)
    monkeypatch.setattr("shoal.cli.snapshot_server.SnapshotReader", start)
    assert shoal("restore", emptied.url, tmp_path).lines[-1] == "[OK] Restored 2 keys."
    assert (start.call_count, contents(emptied)) == (1, DATA)


def test_only_the_snapshot_with_unreadable_indexes_is_reported(emptied, tmp_path):
    indexes = SimpleNamespace(type_name="ft_index0", saved_version=lambda: 999, save=lambda: iter([1]))
    saved = b"".join(encode_saved(indexes, encode_string, (1,)))
    (tmp_path / "nodes.json").unlink()
    (tmp_path / "future.rdb").write_bytes(b"REDIS0012\xf7" + saved + b"\xff" + bytes(8))
    refused_then_forced(emptied, tmp_path, "future.rdb loads without the module data ft_index0")
    assert contents(emptied) == DATA
    assert shoal("restore", emptied.url, tmp_path).err.count("loads without") == 1


def test_a_folder_of_plain_snapshots_is_restored(emptied, tmp_path):
    (tmp_path / "nodes.json").unlink()
    assert shoal("restore", emptied.url, tmp_path).status == 0
    assert contents(emptied) == DATA


def add_header_field(snapshot: Path, name: bytes, value: bytes) -> None:
    """Insert an auxiliary field after the version, and turn the checksum off."""
    data = snapshot.read_bytes()
    field = b"\xfa" + encode_string(name) + encode_string(value)
    snapshot.write_bytes(data[:9] + field + data[9:-8] + bytes(8))


def plain_snapshot_with(folder: Path, key: str) -> Path:
    (folder / "nodes.json").unlink()
    (snapshot,) = [path for path in folder.glob("*.rdb") if DATA[key] in path.read_bytes()]
    return snapshot


@pytest.mark.parametrize("field", [HANDOFFS_FIELD, WITHHELD_HANDOFFS_FIELD])
def test_the_keys_of_a_migration_are_restored_from_a_file_saved_before_it_ended(emptied, tmp_path, field):
    arriving = Handoff("1" * 40, Stage.ARRIVING, 1 << key_slot(b"b"), "2" * 40, "3" * 40)
    add_header_field(plain_snapshot_with(tmp_path, "b"), field, format_handoffs([arriving]).encode())
    refused_then_forced(emptied, tmp_path, "during a migration of 1 slot")
    assert contents(emptied) == DATA


def swap_snapshots(folder: Path) -> Path:
    """Give each node's file the key of the other's slots. Returns the file that now has "b"."""
    (owner,) = [path for path in folder.glob("*.rdb") if DATA["b"] in path.read_bytes()]
    (other,) = set(folder.glob("*.rdb")) - {owner}
    with_a = other.read_bytes()
    other.write_bytes(owner.read_bytes())
    owner.write_bytes(with_a)
    return other


@pytest.mark.parametrize("marks", [(), ("importing",), ("importing", "migrating")])
def test_keys_of_another_nodes_slot_need_force_unless_it_was_migrating(emptied, tmp_path, marks):
    assert shoal("restore", emptied.url, tmp_path, "--dry-run").status == 0
    other = swap_snapshots(tmp_path)
    nodes = json.loads((tmp_path / "nodes.json").read_text())
    for node in nodes:
        mark = "importing" if node["name"] in other.name else "migrating"
        if mark in marks:
            node[mark] = {str(key_slot(b"b")): next(each["name"] for each in nodes if each is not node)}
    (tmp_path / "nodes.json").write_text(json.dumps(nodes))
    is_refused = f"{other.name} has keys in 1 slot" in shoal("restore", emptied.url, tmp_path).err
    assert (is_refused, contents(emptied)) == ("migrating" not in marks, {})  # "a" is a stray key too
    refused_then_forced(emptied, tmp_path, "has keys in 1 slot that another node owns")
    assert contents(emptied) == DATA


@pytest.mark.parametrize(("field", "is_refused"), [(HANDOFFS_FIELD, False), (WITHHELD_HANDOFFS_FIELD, True)])
def test_hidden_keys_that_their_owner_may_lack_are_left_out_only_with_force(
    emptied, tmp_path, field, is_refused
):
    other = swap_snapshots(tmp_path)
    slots = 1 << key_slot(b"b") | 1 << key_slot(b"f")
    discarding = Handoff("1" * 40, Stage.DISCARDING, slots, "2" * 40, "3" * 40)
    add_header_field(other, field, format_handoffs([discarding]).encode())
    loss = f"Leaving out the keys of 1 slot in {other.name}"
    assert (loss in shoal("restore", emptied.url, tmp_path).err) is is_refused
    assert shoal("restore", emptied.url, tmp_path, "--force").status == 0
    assert contents(emptied) == {"a": DATA["a"]}
    alone = shoal("restore", emptied.url, other, "--json", "--force")
    assert alone.status == 0 and contents(emptied) == DATA
    assert "Leaving out" not in str(alone.document["accepted_losses"])


@pytest.mark.parametrize("options", [(), ("--replace",)])
def test_snapshots_that_disagree_about_a_key_fail_the_restore(emptied, tmp_path, options):
    snapshot = plain_snapshot_with(tmp_path, "b")
    (tmp_path / "equal.rdb").write_bytes(snapshot.read_bytes())
    done = shoal("restore", emptied.url, tmp_path, "--json", *options)
    assert (done.status, done.document["restored_keys"]) == (0, 2)

    emptied.reset()
    other = snapshot.read_bytes().replace(DATA["b"], DATA["b"].upper())
    (tmp_path / "equal.rdb").write_bytes(other[:-8] + bytes(8))
    done = shoal("restore", emptied.url, tmp_path, "--json", *options)
    assert done.status == 1 and "disagree about 1 key, such as b" in str(done.document["errors"])


def test_a_key_that_another_snapshot_lists_as_deleted_is_named(emptied, tmp_path):
    doubts = doubt_format.format_keys("1" * 40, {key: frozenset({"2" * 40}) for key in (b"a", b"b", b"c")})
    add_header_field(plain_snapshot_with(tmp_path, "b"), doubt_format.FIELD, doubts)
    refused_then_forced(emptied, tmp_path, "a was deleted during a migration")
    assert contents(emptied) == DATA
    assert shoal("restore", emptied.url, tmp_path).err.count("was deleted") == 1


@pytest.fixture(scope="module")
def crashed(tmp_path_factory) -> Path:
    """The folder of a crashed server. Its snapshot and its AOF's base have only "a", with an old value."""
    folder = tmp_path_factory.mktemp("crashed")
    with Server(directory=folder) as server, server.client() as client:
        client.set("a", "old")
    config = {"appendonly": "yes", "appendfsync": "always", "save": ""}
    with Server(directory=folder, config=config) as server, server.client() as client:
        client.mset(DATA)
        return shutil.copytree(folder, tmp_path_factory.mktemp("copy"), dirs_exist_ok=True)


@pytest.mark.parametrize("named", ["", "appendonlydir", "appendonlydir/appendonly.aof.manifest", "one.aof"])
def test_an_aof_is_restored_whole(shared, crashed, tmp_path, named):
    shared.reset()
    folder = shutil.copytree(crashed / "appendonlydir", tmp_path / "appendonlydir")
    if named == "one.aof":
        parts = aof_files(folder / "appendonly.aof.manifest")
        (tmp_path / named).write_bytes(b"".join(part.read_bytes() for part in parts))
    done = shoal("restore", shared.url, tmp_path / named)
    assert (done.lines[-1], contents(shared)) == ("[OK] Restored 2 keys.", DATA), done
    if named == "one.aof":
        renamed = (tmp_path / named).rename(tmp_path / "one.bak")
        assert "has commands after its snapshot" in shoal("restore", shared.url, renamed).err


@pytest.mark.parametrize(("pattern", "loss"), [("*.rdb", "AOF is left out"), ("*/*.rdb", "part of an AOF")])
def test_a_snapshot_does_not_pass_for_the_aof_beside_it(shared, crashed, pattern, loss):
    shared.reset()
    (snapshot,) = crashed.glob(pattern)
    refused_then_forced(shared, crashed if snapshot.parent == crashed else snapshot, loss)
    assert contents(shared) == {"a": b"old"}


def test_an_aof_that_is_cut_short_needs_force_and_stays_as_it_is(shared, crashed, tmp_path):
    shared.reset()
    shutil.copytree(crashed / "appendonlydir", tmp_path, dirs_exist_ok=True)
    last = aof_files(tmp_path / "appendonly.aof.manifest")[-1]
    torn = last.read_bytes() + b"*3\r\n$3\r\nSET"
    last.write_bytes(torn)
    refused_then_forced(shared, tmp_path, "is cut short")
    assert (contents(shared), last.read_bytes()) == (DATA, torn)


def test_a_backup_without_a_shard_is_taken_and_restored_only_with_force(emptied, tmp_path):
    with emptied.client() as client:
        client.mset_nonatomic(DATA)
    emptied.kill(emptied.nodes[1])
    assert shoal("backup", emptied.url, tmp_path / "failed").status == 1
    assert shoal("backup", emptied.url, tmp_path / "forced", "--force").status == 0
    emptied.reset()
    refused_then_forced(emptied, tmp_path / "forced", "This backup lacks 8")
    assert contents(emptied) == {"b": DATA["b"]}


def test_a_backup_without_the_target_of_a_migration_needs_force(emptied, tmp_path):
    first, *others = json.loads((tmp_path / "nodes.json").read_text())
    (tmp_path / "nodes.json").write_text(json.dumps([first | {"migrating": {"7": "1" * 40}}, *others]))
    refused_then_forced(emptied, tmp_path, "lacks the node to which keys of 1 slot had migrated")


def test_only_its_owner_can_read_a_backup(emptied, tmp_path):
    assert shoal("backup", emptied.url, tmp_path / "new").status == 0
    modes = [path.stat().st_mode & 0o777 for path in (tmp_path / "new", *(tmp_path / "new").iterdir())]
    assert modes == [0o700, 0o600, 0o600, 0o600]


def test_an_unacknowledged_pop_returns_to_its_list(emptied, tmp_path):
    pop = Pop(number=1, database=0, key=b"{b}jobs", left=True, elements=(b"job",))
    add_header_field(plain_snapshot_with(tmp_path, "b"), POPS_FIELD, pop.text)
    assert shoal("restore", emptied.url, tmp_path).status == 0
    with emptied.client() as client:
        assert client.lrange("{b}jobs", 0, -1) == [b"job"]


def test_a_slot_map_in_utf_16_is_read(emptied, tmp_path):
    path = tmp_path / "nodes.json"
    path.write_text(path.read_text(), "utf-16")
    assert shoal("restore", emptied.url, tmp_path).status == 0
    assert contents(emptied) == DATA


def test_one_snapshot_is_restored_and_its_other_databases_are_named(shared, tmp_path):
    shared.reset()
    with Server(directory=tmp_path) as server, server.client() as first, server.client(db=1) as second:
        first.mset(DATA)
        second.set("other", "value")
    refused_then_forced(shared, tmp_path / "dump.rdb", "has keys in db1")
    assert contents(shared) == DATA


@pytest.mark.smoke
def test_search_indexes_are_imported_and_restored_and_others_of_their_name_are_kept(shared, tmp_path):
    # The first FT.CREATE loads numpy. After redis-py's default timeout, a retry would find that index.
    def ask(command, node=1):
        with shared.nodes[node].client(protocol=2, socket_timeout=DEADLINE_SECONDS) as client:
            return client.execute_command(*command.split())

    shared.reset()
    ask("FT.CREATE teas SCHEMA price NUMERIC origin TAG year NUMERIC")
    ask("FT.ALIASADD mine teas")
    with Server() as source, source.client(socket_timeout=DEADLINE_SECONDS) as client:
        client.execute_command("FT.CREATE", "teas", "SKIPINITIALSCAN", "SCHEMA", "kind", "TAG")
        client.execute_command("FT.ALIASADD", "drinks", "teas")
        for group in "ab":
            client.execute_command("FT.SYNUPDATE", "teas", group, "chai")
        client.execute_command("FT.DICTADD", "names", "sencha")
        for key in DATA:
            client.hset(key, "kind", "green")
        kept = shoal("import", shared.url, "--from", source.url, "--copy")
        assert (kept.status, "search indexes: teas. They were kept" in kept.out) == (1, True)
        assert ask("FT.SEARCH teas @price:[0,1] LIMIT 0 0 DIALECT 2") == [0]
        assert ask("FT.SYNDUMP teas") == []
        assert shoal("import", shared.url, "--from", source.url, "--replace").status == 0
    assert [ask("FT.SEARCH mine @kind:{green} LIMIT 0 0", node) for node in (0, 1)] == [[2], [2]]

    assert shoal("backup", shared.url, tmp_path).status == 0
    shared.reset()
    assert "Restored 2 keys and 1 search index." in shoal("restore", shared.url, tmp_path).out
    assert ask("FT.SEARCH drinks @kind:{green} LIMIT 0 0") == [2]
    assert len(ask("FT.SYNDUMP teas")[1]) == 2
    assert [len(ask("FT.DICTDUMP names", node)) for node in (0, 1)] == [1, 1]


def test_an_index_that_has_not_reached_the_first_shard_is_kept():
    with (
        Cluster(primaries=2, replicas=0, config=PATIENT) as cluster,
        Server() as source,
        source.client() as client,
        cluster.nodes[0].client() as first,
        cluster.nodes[1].client() as second,
    ):
        client.execute_command("FT.CREATE", "teas", "SCHEMA", "kind", "TAG")
        first.execute_command("ACL", "SETUSER", "default", "-psync")  # so it takes no definitions
        second.execute_command("FT.CREATE", "teas", "SCHEMA", "price", "NUMERIC")
        assert first.execute_command("FT._DEFINITIONS") == []
        kept = shoal("import", cluster.url, "--from", source.url)
        assert b"price" in second.execute_command("FT._DEFINITIONS")[0]
        assert (kept.status, "search indexes: teas. They were kept" in kept.out) == (1, True)


def test_a_copy_fails_if_a_primary_crashes_while_the_keys_are_counted(monkeypatch):
    count = Arrivals.count

    async def crash_and_count(arrivals: Arrivals):
        target.kill()
        await trio.to_thread.run_sync(target.restart)
        return await count(arrivals)

    with Server() as source, Server(config={"save": ""}) as target:
        with source.client() as client:
            client.mset(DATA)
        with monkeypatch.context() as patch:
            patch.setattr(Arrivals, "count", crash_and_count)
            done = shoal("import", target.url, "--from", source.url, "--copy")
        assert done.status == 1 and "may lack keys" in done.err, done
        assert shoal("import", target.url, "--from", source.url, "--copy").status == 0
        with target.client() as client:
            assert client.dbsize() == len(DATA)


def test_a_restore_fails_if_a_primary_crashes_while_the_keys_are_counted(tmp_path, monkeypatch):
    count = Arrivals.count

    async def crash_and_count(arrivals: Arrivals):
        server.kill()
        await trio.to_thread.run_sync(server.restart)
        return await count(arrivals)

    with Server(config={"save": ""}) as server:
        with server.client() as client:
            client.mset(DATA)
            assert shoal("backup", server.url, tmp_path).status == 0
            client.flushall()
        monkeypatch.setattr(Arrivals, "count", crash_and_count)
        done = shoal("restore", server.url, tmp_path)
    assert done.status == 1 and "may lack keys" in done.err, done
