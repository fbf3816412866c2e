"""A key that a client creates again after its move never overwrites the moved value by accident."""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

from shoal.cli.errors import CliError
from shoal.cli.transfer import dataset, importer
from shoal.cli.transfer.journal import Journal
from tests.cli.conftest import shoal
from tests.processes.nodes import running_node

pytestmark = pytest.mark.processes

FULL = {"name": "ada", "mail": "ada@example.test"}
FRAGMENT = {"seen": "1"}
LIMITED = ("--from-user", "limited", "--from-pass", "secret")


def put(node, fields, key="user:1"):
    node.ask("HSET", key, *(word for pair in fields.items() for word in pair))


def get(node, key="user:1"):
    words = node.ask("HGETALL", key)
    return dict(zip(words[::2], words[1::2], strict=True))


def move(source, target, *options):
    return shoal("import", target.address, "--from", source.address, *options)


def limit(node, *rules):
    node.ask("ACL", "SETUSER", "limited", "reset", "on", ">secret", "~*", "+@all", *rules)


def after_each_deletion(monkeypatch, step):
    async def delete(*arguments):
        changed = await delete_unchanged(*arguments)
        step()
        return changed

    delete_unchanged = importer.delete_unchanged
    monkeypatch.setattr(importer, "delete_unchanged", delete)


@pytest.mark.parametrize("way", ["DUMP", "chunks", "MIGRATE", "no EXISTS"])
def test_only_its_own_option_overwrites_a_moved_value(pair, monkeypatch, way):
    source, target = pair
    limit(source, *(["-dump"] if way == "MIGRATE" else []))
    limit(target, "-exists")
    login = (*LIMITED, "--user", "limited", "-a", "secret") if way == "no EXISTS" else LIMITED
    if way == "chunks":
        monkeypatch.setattr(dataset, "_BATCH_BYTES", 1)
        monkeypatch.setattr(dataset, "_LARGE_BYTES", 1)
    put(source, FULL)
    assert move(source, target, *LIMITED).lines[-1] == "[OK] Imported 1 key."
    put(source, FRAGMENT)
    for options in ((), ("--copy", "--replace"), ("--replace", "--match", "user:*"), ("--replace",)):
        done = move(source, target, *login, *options, "--json")
        assert (done.status, done.document["recreated"], done.document["conflicts"]) == (1, *[["user:1"]] * 2)
        assert (get(source), get(target), "--" in done.out) == (FRAGMENT, FULL, False)
    assert move(source, target, *login, "--overwrite-moved").status == 0
    assert (get(source), get(target)) == ({}, FRAGMENT)


def test_the_move_itself_names_the_keys_that_come_back(pair, monkeypatch):
    source, target = pair
    put(source, FULL)
    after_each_deletion(monkeypatch, lambda: (put(source, FRAGMENT), source.ask("SET", "late", 1)))
    done = move(source, target, "--replace", "--json")
    recreated, changed = done.document["warnings"]
    assert (done.status, done.document["recreated"], done.document["written_meanwhile"]) == (0, ["user:1"], 2)
    assert "1 key that clients created again" in recreated
    assert "1 key that changed" in changed and "again without --replace" in changed


def test_an_interrupted_move_and_an_older_copy_do_not_expose_the_key(pair, monkeypatch):
    def interrupt():
        raise CliError("killed")

    source, target = pair
    put(source, FULL)
    assert move(source, target, "--copy", "--match", "u*").status == 0
    with monkeypatch.context() as patch:
        after_each_deletion(patch, interrupt)
        assert "Run this again without --replace to resume" in move(source, target, "--replace").err
    put(source, FRAGMENT)
    assert (move(source, target, "--replace", "--match", "u*").status, get(target)) == (1, FULL)


def test_without_the_journal_no_advice_names_an_option_that_overwrites(pair, journals):
    source, target = pair
    put(source, FULL)
    move(source, target)
    shutil.rmtree(journals)
    put(source, FRAGMENT)
    for options in ((), ("--copy",)):
        done = move(source, target, *options)
        assert (done.status, "only copy" in done.out, "--" in done.out + done.err) == (1, True, False)


def test_a_repeated_move_replaces_whatever_loses_no_moved_value(pair):
    source, target = pair
    source.ask("MSET", "consumed", 1, "equal", 1)
    move(source, target, "--replace")
    target.ask("DEL", "consumed")
    target.ask("SET", "foreign", 1)
    source.ask("MSET", "consumed", 2, "equal", 1, "foreign", 2)
    assert move(source, target, "--replace").lines[-1] == "[OK] Imported 3 keys."
    assert (source.ask("DBSIZE"), target.ask("MGET", "consumed", "equal", "foreign")) == (0, ["2", "1", "2"])


def test_a_moved_key_that_the_target_has_lost_is_an_ordinary_key_again(pair):
    source, target = pair
    source.ask("SET", "key", 1)
    move(source, target)
    target.ask("FLUSHALL")
    source.ask("SET", "key", 2)
    move(source, target, "--copy")
    target.ask("SET", "key", 3)
    assert (move(source, target, "--copy", "--replace").status, target.ask("GET", "key")) == (0, "2")


def test_a_key_that_the_source_refused_to_delete_does_not_count_as_moved(pair, monkeypatch):
    async def write_and_delete(*arguments):
        source.ask("INCR", "key")
        return await delete_unchanged(*arguments)

    source, target = pair
    limit(source, "-eval", "-watch", "-migrate")
    source.ask("SET", "key", 1)
    delete_unchanged = importer.delete_unchanged
    with monkeypatch.context() as patch:
        patch.setattr(importer, "delete_unchanged", write_and_delete)
        assert move(source, target, *LIMITED, "--json").document["recreated"] == []
    assert (move(source, target).status, target.ask("GET", "key")) == (0, "4")


def test_imports_with_different_patterns_can_run_at_the_same_time(pair, monkeypatch):
    def move_the_users(journal, pending):
        monkeypatch.setattr(Journal, "begin_write", begin_write)
        with ThreadPoolExecutor() as pool:
            statuses.append(pool.submit(move, source, target, "--match", "user:*").result().status)
        begin_write(journal, pending)

    source, target = pair
    put(source, FULL)
    source.ask("SET", "order:1", "paid")
    statuses, begin_write = [], Journal.begin_write
    monkeypatch.setattr(Journal, "begin_write", move_the_users)
    assert (move(source, target, "--match", "order:*").status, statuses) == (0, [0])
    put(source, FRAGMENT)
    assert (move(source, target, "--replace").status, get(target)) == (1, FULL)


def test_a_restart_of_the_source_does_not_lose_the_record(pair, tmp_path):
    _, target = pair
    with running_node(tmp_path / "source") as source:
        put(source, FULL)
        move(source, target)
        source.stop()
        source.start()
        put(source, FRAGMENT)
        assert (move(source, target, "--replace").status, get(target)) == (1, FULL)
