"""A replica in a full sync: how `repl-diskless-load` restricts its clients, and what its files get."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from shoal.node.resp.writer import encode_command
from shoal.node.server.commands.monitoring.info_sections import info_text
from shoal.node.server.persistence.aof_state import AofMode
from shoal.node.server.state.arbiter import DatasetJob
from tests.unit.garbage import cyclic_garbage
from tests.unit.server.replication.pair import Pair, contents, linked_pair

LOADING = b"-LOADING Redis is loading the dataset in memory\r\n"


def ask(pair: Pair, *argv: bytes) -> bytes:
    """Run a command on the replica and return the raw reply."""
    client = pair.replica.connect("127.0.0.1:50003", "127.0.0.1:6380")
    pair.replica.receive(client, encode_command(argv))
    return b"".join(client.out)


def receive_part(pair: Pair) -> None:
    """Deliver only the first part of a snapshot."""
    for _ in range(30):
        pair.turn()
        pair.deliver()
        link = pair.replica.replication.primary_link
        if link is not None and link.incoming is not None and link.incoming.received:
            return
    raise AssertionError("no snapshot comes")


def loading(pair: Pair) -> tuple[bool, bool]:
    shown = info_text(pair.replica, ["persistence"])
    return "\r\nloading:1" in shown, "async_loading:1" in shown


def unrelated_pair(mode: str) -> Pair:
    """A replica with unrelated data, in the middle of a slow full sync."""
    pair = Pair()
    pair.replica.config.repl_diskless_load = mode
    for number in range(5):
        pair.write(b"SET", b"key:%d" % number, b"new")
    assert ask(pair, b"SET", b"old", b"1") == b"+OK\r\n"
    pair.primary.config.rdb_key_save_delay = 1_000_000
    pair.replica.follow_primary("127.0.0.1", 6379)
    receive_part(pair)
    return pair


def finish(pair: Pair) -> None:
    pair.primary.config.rdb_key_save_delay = 0
    pair.catch_up()
    assert pair.replica.replication.progress().primary_link_up
    assert contents(pair.replica) == contents(pair.primary)
    assert loading(pair) == (False, False)


def test_swapdb_keeps_clients_from_data_of_another_history() -> None:
    pair = unrelated_pair("swapdb")
    assert loading(pair) == (True, False)
    assert ask(pair, b"GET", b"old") == LOADING
    pair.cut()
    assert ask(pair, b"GET", b"old") == b"$1\r\n1\r\n"
    assert loading(pair) == (False, False)
    finish(pair)


def test_a_replica_promoted_during_a_full_sync_keeps_its_old_data() -> None:
    pair = unrelated_pair("swapdb")
    pair.replica.become_primary()
    assert ask(pair, b"GET", b"old") == b"$1\r\n1\r\n"
    assert loading(pair) == (False, False)


@pytest.mark.parametrize("mode", ["disabled", "on-empty-db"])
def test_without_swapdb_old_data_is_served_and_nothing_is_refused(mode: str) -> None:
    pair = unrelated_pair(mode)
    assert loading(pair) == (False, True)
    assert ask(pair, b"GET", b"old") == b"$1\r\n1\r\n"
    assert ask(pair, b"CONFIG", b"SET", b"appendonly", b"no") == b"+OK\r\n"
    assert ask(pair, b"REPLICAOF", b"NO", b"ONE") == b"+OK\r\n"
    assert ask(pair, b"GET", b"old") == b"$1\r\n1\r\n"


def test_swapdb_serves_the_same_history_but_forbids_role_changes() -> None:
    pair = linked_pair()
    pair.replica.config.repl_diskless_load = "swapdb"
    for number in range(5):
        pair.write(b"SET", b"key:%d" % number, b"1")
    pair.catch_up()
    pair.cut()
    backlog = pair.primary.replication.history.backlog
    assert backlog is not None
    backlog.resize(10)
    pair.write(b"SET", b"key:0", b"beyond the backlog")
    pair.primary.config.rdb_key_save_delay = 1_000_000
    receive_part(pair)
    assert loading(pair) == (False, True)
    assert ask(pair, b"GET", b"key:0") == b"$1\r\n1\r\n"
    assert ask(pair, b"CONFIG", b"SET", b"appendonly", b"no") == LOADING
    assert ask(pair, b"REPLICAOF", b"NO", b"ONE") == LOADING
    assert ask(pair, b"BGSAVE") == LOADING
    finish(pair)
    assert ask(pair, b"CONFIG", b"SET", b"appendonly", b"no") == b"+OK\r\n"


def test_a_lost_link_leaves_nothing_for_the_garbage_collector() -> None:
    pair = linked_pair()
    assert cyclic_garbage(pair.cut) == set()


@pytest.mark.parametrize("end", [finish, Pair.cut], ids=["finished", "interrupted"])
def test_a_full_sync_leaves_nothing_for_the_garbage_collector(end: Callable[[Pair], None]) -> None:
    pair = unrelated_pair("disabled")
    assert cyclic_garbage(lambda: end(pair)) == set()


def test_an_aof_that_was_off_during_a_full_sync_reports_no_offset_of_the_old_dataset() -> None:
    pair = Pair()
    aof = pair.replica.aof
    aof.record(AofMode.ON, recording=True)
    aof.mark_synced(appended=100, offset=1_000_000)
    aof.record(AofMode.OFF, recording=False)
    pair.replica.follow_primary("127.0.0.1", 6379)
    pair.catch_up()
    aof.record(AofMode.ON, recording=True)
    pair.write(b"SET", b"key", b"never fsynced")
    pair.catch_up()
    stream = pair.primary.replication.stream
    assert stream.count_acknowledged(pair.client.write_offset) == 1
    assert stream.count_fsynced(pair.client.write_offset) == 0


@pytest.mark.parametrize("mode", ["disabled", "on-empty-db", "swapdb", "flush-before-load"])
def test_a_full_sync_is_saved_without_waiting_for_a_save_point(mode: str) -> None:
    pair = unrelated_pair(mode)
    assert not pair.replica.arbiter.is_scheduled(DatasetJob.SCHEDULED_SAVE)
    finish(pair)
    assert pair.replica.arbiter.is_scheduled(DatasetJob.SCHEDULED_SAVE)


def is_saved_after_sync(pair: Pair) -> bool:
    pair.replica.follow_primary("127.0.0.1", 6379)
    finish(pair)
    return pair.replica.arbiter.is_scheduled(DatasetJob.SCHEDULED_SAVE)


def test_a_new_replica_saves_its_first_sync_unless_that_is_empty() -> None:
    assert not is_saved_after_sync(Pair())
    pair = Pair()
    pair.write(b"SET", b"key", b"1")
    assert is_saved_after_sync(pair)


def test_an_empty_sync_is_saved_if_the_file_may_have_deleted_keys() -> None:
    pair = Pair()
    ask(pair, b"SET", b"old", b"1")
    ask(pair, b"DEL", b"old")
    assert is_saved_after_sync(pair)
    restarted = Pair()
    restarted.replica.rdb.keys_loaded = 1
    assert is_saved_after_sync(restarted)


@pytest.mark.parametrize(
    "directives", [{"save": (), "rdb_del_sync_files": True}, {"appendonly": True}], ids=["no-files", "aof"]
)
def test_a_full_sync_is_not_saved_if_a_restart_needs_no_snapshot(directives: dict[str, object]) -> None:
    pair = Pair(1, **directives)
    pair.write(b"SET", b"key", b"1")
    assert not is_saved_after_sync(pair)
