"""A backup shows one moment of all shards, or says that it does not."""

from __future__ import annotations

import shutil
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import trio

from shoal.cli import backup_moment
from shoal.cli.network.client import Client
from shoal.cli.network.snapshot_download import receive_beginning, request_snapshot, write_snapshot
from tests.cli.conftest import shoal, shoal_process
from tests.processes.launcher import SHOAL
from tests.processes.nodes import Node, connect, running_cluster, running_node, wait_until
from tests.support.patience import DEADLINE_SECONDS
from tests.support.peers import REDIS7_SERVER, VALKEY9_SERVER, needs

pytestmark = pytest.mark.processes

COUNTERS = ("b", "c", "a")
"""One for each of three shards, in their order."""


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a busy machine, a later try gets a lease that is long enough."""
    monkeypatch.setattr(backup_moment, "_LEASES", (0.3, 1.0, 3.0, 10.0, 30.0))
    monkeypatch.setattr(backup_moment, "_RENEWAL_SECONDS", DEADLINE_SECONDS)


@pytest.fixture(scope="module")
def shards(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Node]]:
    """A backup that waited for this delay would never end."""
    directives = ("--repl-diskless-sync-delay", "100000", "--cluster-node-timeout", "300000")
    with running_cluster(tmp_path_factory.mktemp("shards"), 3, 0, *directives) as nodes:
        yield nodes


@pytest.fixture(scope="module")
def reader(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with running_node(tmp_path_factory.mktemp("reader")) as node:
        yield node


def saved_counters(reader: Node, directory: Path) -> list[int]:
    saved = {}
    for path in directory.glob("*.rdb"):
        shutil.copy(path, reader.directory / "dump.rdb")
        reader.ask("DEBUG", "RELOAD", "NOSAVE")
        saved |= {key: int(value) for key in COUNTERS if (value := reader.ask("GET", key))}
    return [saved[key] for key in COUNTERS]


def increment(nodes: list[Node]) -> None:
    for node, key in zip(nodes, COUNTERS, strict=True):
        node.ask("INCR", key)


@contextmanager
def counting(nodes: list[Node]) -> Iterator[None]:
    """Each counter is raised after the one before it, so it is never ahead, and at most one behind."""
    over = threading.Event()

    def count() -> None:
        while not over.wait(0.002):
            increment(nodes)

    for node, key in zip(nodes, COUNTERS, strict=True):
        node.ask("SET", key, 0)
    thread = threading.Thread(target=count)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()


def has_existed(counters: list[int]) -> bool:
    return counters[0] >= counters[1] >= counters[2] >= counters[0] - 1


def test_dependent_counters_are_saved_at_one_moment(shards, reader, tmp_path, monkeypatch):
    last = shards[-1]

    async def request_the_last_late(link):
        def is_held_or_ahead():
            is_held = any(node.info("clients")["blocked_clients"] != "0" for node in shards)
            return is_held or int(last.ask("GET", "a")) > start + 5

        if link.address.port == last.port:
            start = int(last.ask("GET", "a"))
            await trio.to_thread.run_sync(wait_until, is_held_or_ahead, "the writer waits, or has gone on")
        await request_snapshot(link)

    monkeypatch.setattr(backup_moment, "request_snapshot", request_the_last_late)
    with counting(shards):
        report = shoal("backup", last.address, tmp_path, "--json").document
    assert (report["one_moment"], report["warnings"]) == (True, [])
    assert has_existed(saved_counters(reader, tmp_path))


@pytest.mark.peers
@pytest.mark.parametrize(
    ("server", "directives"),
    [
        pytest.param(REDIS7_SERVER, ("--repl-diskless-sync-delay", "2"), marks=needs(REDIS7_SERVER)),
        pytest.param(VALKEY9_SERVER, ("--repl-diskless-sync", "no"), marks=needs(VALKEY9_SERVER)),
    ],
    ids=["redis7-delayed", "valkey9-disk"],
)
def test_real_servers_are_saved_at_one_moment(server, directives, reader, tmp_path):
    directives = (*directives, "--cluster-node-timeout", "300000")
    with running_cluster(tmp_path, 3, 0, *directives, command=(str(server),)) as nodes, counting(nodes):
        assert shoal("backup", nodes[0].address, tmp_path / "backup", "--json").document["one_moment"]
    assert has_existed(saved_counters(reader, tmp_path / "backup"))


def test_a_backup_whose_pause_ran_out_does_not_claim_one_moment(shards, reader, tmp_path, monkeypatch):
    async def request_after_a_write(link):
        await trio.to_thread.run_sync(increment, shards)  # it waits for the end of the pause
        await request_snapshot(link)

    increment(shards)
    monkeypatch.setattr(backup_moment, "_LEASES", (0.05, 0.1))
    monkeypatch.setattr(backup_moment, "request_snapshot", request_after_a_write)
    done = shoal("backup", shards[0].address, tmp_path, "--json")
    assert (done.status, done.document["one_moment"]) == (1, False)
    assert "ran out" in done.document["errors"][0]
    assert all(saved_counters(reader, tmp_path))


def test_a_pause_that_another_client_ends_is_taken_again(shards, reader, tmp_path, monkeypatch):
    first, last = shards[0], shards[-1]
    has_begun, has_written = trio.Event(), trio.Event()

    async def receive(link):
        beginning = await receive_beginning(link)
        if link.address.port == first.port:
            has_begun.set()
        return beginning

    async def request_the_last_after_writes(link):
        if link.address.port == last.port and not has_written.is_set():
            await has_begun.wait()
            for node, key in zip(shards, COUNTERS, strict=True):  # no renewal can run meanwhile
                node.ask("CLIENT", "UNPAUSE")
                node.ask("INCR", key)
            has_written.set()
        await request_snapshot(link)

    for node, key in zip(shards, COUNTERS, strict=True):
        node.ask("SET", key, 0)
    monkeypatch.setattr(backup_moment, "_LEASES", (DEADLINE_SECONDS, DEADLINE_SECONDS + 1))
    monkeypatch.setattr(backup_moment, "receive_beginning", receive)
    monkeypatch.setattr(backup_moment, "request_snapshot", request_the_last_after_writes)
    try:
        done = shoal("backup", first.address, tmp_path)
    finally:
        for node in shards:
            node.ask("CLIENT", "UNPAUSE")
    assert ("sent CLIENT UNPAUSE" in done.out, "WARNING" in done.out) == (True, False), done.out
    assert saved_counters(reader, tmp_path) == [1, 1, 1]


def test_a_renewal_may_be_unanswered_when_the_snapshot_begins(shards, tmp_path, monkeypatch):
    async def renew_slowly(source):
        await source._control.call("WAIT", 1, 0, timeout=DEADLINE_SECONDS)  # no shard has a replica

    monkeypatch.setattr(backup_moment._Source, "_renew", renew_slowly)
    assert shoal("backup", shards[0].address, tmp_path, "--json").document["one_moment"]


def test_an_interrupted_backup_leaves_no_pause(shards, tmp_path, monkeypatch):
    async def crash(link):
        raise SystemExit

    monkeypatch.setattr(backup_moment, "receive_beginning", crash)
    with pytest.raises((SystemExit, BaseExceptionGroup)):
        shoal("backup", shards[0].address, tmp_path)
    increment(shards)
    assert list(tmp_path.iterdir()) == []


def test_the_pause_of_an_operator_outlasts_a_backup(shards, tmp_path):
    node = shards[0]
    node.ask("CLIENT", "PAUSE", 3_600_000, "WRITE")
    with connect(node.port) as writer:
        try:
            writer.sendall(b"SET {b}held 1\r\n")
            wait_until(lambda: node.info("clients")["blocked_clients"] == "1", "the write waits")
            assert shoal("backup", node.address, tmp_path, "--json").document["one_moment"]
            assert node.ask("EXISTS", "{b}held") == 0
        finally:
            node.ask("CLIENT", "UNPAUSE")
        assert writer.recv(5) == b"+OK\r\n"


@pytest.mark.parametrize("lacking", ["-client|pause", "-psync", "-info"])
def test_a_user_who_cannot_pause_gets_a_backup_and_an_error(shards, reader, tmp_path, lacking):
    increment(shards)
    for node in shards:
        node.ask("ACL", "SETUSER", "saver", "reset", "on", ">secret", "+@all", lacking)
    done = shoal("backup", shards[0].address, tmp_path, "--user", "saver", "-a", "secret")
    assert done.status == 1
    assert "[ERR] Each shard was saved at its own moment" in done.out and "NOPERM" in done.out
    again = ("backup", shards[0].address, tmp_path, "--user", "saver", "-a", "secret", "--replace")
    assert "was not replaced" in shoal(*again).err
    assert shoal(*again, "--force").status == 0
    assert all(saved_counters(reader, tmp_path))


def test_no_pause_sends_none(shards, tmp_path):
    before = [node.calls("client|pause") for node in shards]
    report = shoal("backup", shards[0].address, tmp_path, "--no-pause", "--json").document
    assert (report["ok"], report["one_moment"], report["warnings"]) == (True, False, [])
    assert [node.calls("client|pause") for node in shards] == before


def test_a_slot_that_moves_after_the_pause_makes_the_backup_start_again(shards, tmp_path, monkeypatch):
    moves = [("reshard", shards[0].address, "--to", shards[1].address, "--ranges", "0", "--yes")]

    async def move_and_write(*arguments):
        if moves:
            assert (await trio.to_thread.run_sync(shoal_process, *moves.pop())).status == 0
        return await write_snapshot(*arguments)

    monkeypatch.setattr(backup_moment, "write_snapshot", move_and_write)
    done = shoal("backup", shards[0].address, tmp_path)
    assert (done.status, "Keys moved" in done.out, "WARNING" in done.out) == (0, True, False)


@pytest.mark.parametrize(
    "command",
    [SHOAL, pytest.param((str(REDIS7_SERVER),), marks=needs(REDIS7_SERVER))],
    ids=["shoal", "redis7"],
)
def test_a_snapshot_that_began_before_the_pause_is_not_used(command, reader, tmp_path, monkeypatch):
    """Another client's snapshot starts just after the check for one, and the server shares it."""
    directives = ("--repl-diskless-sync", "no", "--save", "", "--cluster-node-timeout", "300000")
    with running_cluster(tmp_path, 3, 0, *directives, command=command) as nodes, ExitStack() as other:
        first = nodes[0]
        call = Client.call
        started = []

        async def call_and_start_another(client, *command, **options):
            reply = await call(client, *command, **options)
            if command == ("INFO", "persistence") and client.address.port == first.port and not started:
                first.ask("CONFIG", "SET", "rdb-key-save-delay", 900_000)
                replica = other.enter_context(connect(first.port))
                replica.sendall(b"REPLCONF capa eof rdb-only 1\r\n")
                assert replica.recv(5) == b"+OK\r\n"
                replica.sendall(b"PSYNC ? -1\r\n")
                wait_until(lambda: b"FULLRESYNC" in replica.recv(100), "the snapshot has begun")
                increment(nodes)
                increment(nodes)
                started.append(replica)
            return reply

        increment(nodes)
        monkeypatch.setattr(Client, "call", call_and_start_another)
        done = shoal("backup", first.address, tmp_path / "backup")
        assert (done.status, "WARNING" in done.out) == (0, False), done.out + done.err
    assert saved_counters(reader, tmp_path / "backup") == [3, 3, 3]
