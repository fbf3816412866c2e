"""Plug-in commands behave like built-in ones, and a broken plug-in is reported."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import hiredis
import pytest
import redis

from tests.processes.launcher import run
from tests.processes.nodes import HOST, SHOAL, running_node, wait_until
from tests.support import peers

pytestmark = pytest.mark.processes

EXAMPLE = Path(__file__).resolve().parents[3] / "deploy" / "plug-ins"


@pytest.fixture(autouse=True)
def python_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Where the nodes find modules: the example's folder, and one of the test."""
    folder = tmp_path / "modules"
    folder.mkdir()
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join([str(EXAMPLE), str(folder)]))
    return folder


def refusal(*directives: str) -> tuple[int, str]:
    """The exit status and last error line of a node that fails to start."""
    ended = run([*SHOAL, "--port", "0", *directives])
    return ended.returncode, ended.stderr.strip().splitlines()[-1]


def test_a_file_that_a_plug_in_leaves_open_is_flushed_at_exit(tmp_path: Path, python_path: Path) -> None:
    (python_path / "journal.py").write_text("file = open('journal', 'w')\nfile.write('loaded')\n")
    with running_node(tmp_path, "--load-commands", "journal") as node:
        assert node.stop() == 0
        assert (node.directory / "journal").read_text() == "loaded"


def test_the_example_is_a_command_like_any_other(tmp_path: Path) -> None:
    with (
        running_node(tmp_path / "ours", "--load-commands", "greeting") as node,
        running_node(tmp_path / "replica", "--replicaof", f"{HOST} {node.port}") as replica,
    ):
        node.ask("SET", "name", "Ada", "EX", 1000)
        assert node.ask("GREET", "name") == "Hello, Ada!"
        assert node.ask("TTL", "name") > 900
        [info] = node.ask("COMMAND", "INFO", "greet")
        assert info[:6] == ["greet", 2, ["write", "denyoom", "fast"], 1, 1, 1]
        assert sorted(info[6]) == ["@fast", "@string", "@write"]
        docs = node.ask("COMMAND", "DOCS", "greet")[1]
        assert (docs[1], docs[docs.index("module") + 1]) == ("Greets the name in a key.", "greeting")
        assert node.ask("COMMAND", "GETKEYS", "greet", "name") == ["name"]
        assert node.ask("COMMAND", "LIST", "FILTERBY", "MODULE", "greeting") == ["greet"]
        listed = ["name", "greeting", "ver", 1, "path", str(EXAMPLE / "greeting.py"), "args", []]
        assert node.ask("MODULE", "LIST")[-1] == node.ask("HELLO")[-1][-1] == listed
        assert "module:name=greeting,ver=1," in node.ask("INFO", "modules")
        assert "greet" in node.ask("ACL", "CAT", "string")
        assert node.ask("EVAL", "return redis.call('GREET', KEYS[1])", 1, "scripted") == "Hello, stranger!"
        with redis.Redis(port=node.port) as client:
            assert client.pipeline().execute_command("GREET", "queued").execute() == [b"Hello, stranger!"]
        with pytest.raises(hiredis.ReplyError, match="wrong number of arguments for 'greet' command"):
            node.ask("GREET")
        node.ask("RPUSH", "list", "x")
        with pytest.raises(hiredis.ReplyError, match="WRONGTYPE"):
            node.ask("GREET", "list")
        wait_until(lambda: replica.ask("EXISTS", "name", "scripted", "queued") == 3, "all is copied")
        with pytest.raises(hiredis.ReplyError, match="unknown command"):
            replica.ask("GREET", "name")
        assert replica.ask("GET", "name") == "Hello, Ada!"


def test_its_keys_are_routed_in_a_cluster(tmp_path: Path) -> None:
    with (
        running_node(tmp_path / "node", "--load-commands", "greeting", "--cluster-enabled", "yes") as node,
        pytest.raises(hiredis.ReplyError, match="CLUSTERDOWN"),
    ):
        node.ask("GREET", "name")


def test_an_installed_package_names_its_modules_by_entry_points(tmp_path: Path, python_path: Path) -> None:
    package = python_path / "greetings-1.0.dist-info"
    package.mkdir()
    (package / "METADATA").write_text("Metadata-Version: 2.1\nName: greetings\nVersion: 1.0\n")
    (package / "entry_points.txt").write_text("[shoal.commands]\ngreetings = greeting\n")
    with running_node(tmp_path / "node") as node:
        assert node.ask("GREET", "name") == "Hello, stranger!"


def test_a_module_that_cannot_be_loaded_keeps_the_node_from_starting(python_path: Path) -> None:
    text = (EXAMPLE / "greeting.py").read_text()
    (python_path / "taken.py").write_text(text.replace('"GREET"', '"GET"'))
    (python_path / "broken.py").write_text("1 / 0\n")
    assert refusal("--load-commands", "no.such") == (
        1,
        "Cannot load commands (load-commands no.such): ModuleNotFoundError: No module named 'no'",
    )
    assert refusal("--load-commands", "greeting", "--load-commands", "taken") == (
        1,
        "Cannot load commands (load-commands taken): ValueError: the command GET is declared twice",
    )
    assert refusal("--load-commands", "broken")[1].endswith("ZeroDivisionError: division by zero")
    assert "ends in .py" in refusal("--load-commands", "path/greeting")[1]
    assert "No such file" in refusal("--load-commands", "path/missing.py")[1]
    (python_path / "files").mkdir()
    (python_path / "files" / "json.py").touch()
    assert "rename the file" in refusal("--load-commands", f"{python_path}/files/json.py")[1]
    assert refusal("--load-commands", "two", "args")[1] == "Bad directive or wrong number of arguments"


BLOCKING = """
from shoal.plugin import CommandError, Flag, KeyWait, command

@command("NEXT", arity=2, flags=Flag.BLOCKING, group="string", since="1.0.0", complexity="O(1)", summary="")
def next_value(call, key):
    serve, gone = lambda key: [call.db.read_string(key)], CommandError("GONE deleted")
    return call.wait_for_keys(KeyWait(keys=(key,), kind=bytes, timeout_ms=0, serve=serve, gone=gone))
"""


def test_a_command_blocks_until_its_key_is_deleted(python_path: Path, tmp_path: Path) -> None:
    (python_path / "blocking.py").write_text(BLOCKING)
    with ThreadPoolExecutor(1) as threads, running_node(tmp_path, "--load-commands", "blocking") as node:
        node.ask("SET", "key", "value")
        reply = threads.submit(node.ask, "NEXT", "key")
        wait_until(lambda: reply.done() or node.info()["blocked_clients"] == "1", "the client is blocked")
        node.ask("DEL", "key")
        assert str(reply.exception()) == "GONE deleted"


def test_the_example_of_a_type_follows_a_replica_and_a_reload(tmp_path: Path) -> None:
    tags = ("--tags.max-length", "4", "--load-commands", "tags", "--enable-debug-command", "yes")
    with running_node(tmp_path / "ours", *tags) as node:
        assert [node.ask("TAG.ADD", "a", "red", "big"), node.ask("TAG.ADD", "b", "red")] == [2, 1]
        with pytest.raises(hiredis.ReplyError, match="longer than"):
            node.ask("TAG.ADD", "a", "green")
        with running_node(tmp_path / "replica", *tags, "--replicaof", f"{HOST} {node.port}") as replica:
            wait_until(lambda: replica.ask("TAG.FIND", "red") == ["a", "b"], "the index is copied")
            node.ask("CONFIG", "SET", "tags.max-length", "5")
            node.ask("RENAME", "b", "c")
            node.ask("TAG.ADD", "c", "green")
            node.ask("SET", "a", "no tags")
            wait_until(lambda: replica.ask("TAG.FIND", "red") == ["c"], "the index follows")
            assert replica.ask("TAG.GET", "c") == ["red", "green"]
        node.ask("DEBUG", "RELOAD")
        assert [node.ask("TAG.FIND", tag) for tag in ("red", "big")] == [["c"], []]
        node.ask("SAVE")
        saved = tmp_path / "saved"
        saved.mkdir()
        (saved / "dump.rdb").write_bytes((node.directory / "dump.rdb").read_bytes())
    status, reason = refusal("--dir", str(saved), "--unixsocket", str(saved / "socket"))
    assert status == 1 and "of the type tag-set00, which no loaded plug-in supports" in reason


VECTOR_SETS = """
from shoal import plugin

@plugin.data_type("vectorset")
class VectorSet(plugin.ModuleValue):
    def __init__(self, items):
        self.items = items
    def copied(self):
        return self
    def memory_bytes(self):
        return 100 * len(self.items)
    def save(self):
        yield from self.items
    @classmethod
    def load(cls, items):
        found = []
        def take(*readers):
            for read in readers:
                found.append((yield from read()))
        yield from take(*[items.unsigned] * 4)
        for _ in range(found[1]):
            yield from take(items.string, items.string, items.unsigned)
            yield from take(*[items.unsigned] * found[-1])
        return cls(found)
"""


@peers.needs(peers.REDIS88_SERVER)
def test_a_type_exchanges_values_with_the_module_of_its_name(python_path: Path, tmp_path: Path) -> None:
    (python_path / "vectors.py").write_text(VECTOR_SETS)
    real = (str(peers.REDIS88_SERVER),)
    with running_node(tmp_path / "first", command=real) as first:
        for number in range(50):
            first.ask("VADD", "v", "VALUES", 3, number, number % 7, 1, f"element:{number}")
        first.ask("CONFIG", "SET", "repl-diskless-sync-delay", 0)
        ours = ("--load-commands", "vectors", "--repl-diskless-sync-delay", "0")
        with running_node(tmp_path / "ours", *ours, "--replicaof", f"{HOST} {first.port}") as node:
            wait_until(lambda: node.ask("TYPE", "v") == "vectorset", "we have the value")
            with running_node(tmp_path / "last", "--replicaof", f"{HOST} {node.port}", command=real) as last:
                wait_until(lambda: last.info()["master_link_status"] == "up", "Redis has loaded it")
                query = ("VSIM", "v", "VALUES", 3, 1, 2, 3, "WITHSCORES", "TRUTH")
                assert last.ask(*query) == first.ask(*query) != []


def test_a_timer_that_always_has_work_does_not_hold_up_the_periodic_work(
    tmp_path: Path, python_path: Path
) -> None:
    """Like the one that builds a vector graph. Save points, the AOF and signals need that work."""
    source = "from shoal.plugin import timer\ntimer(every_ms=1)(lambda call, execute: True)\n"
    (python_path / "restless.py").write_text(source)
    with running_node(tmp_path / "node", "--load-commands", "restless") as node:
        node.ask("CONFIG", "SET", "save", "1 1")
        node.ask("SET", "k", "v")
        wait_until(lambda: node.info("persistence")["rdb_changes_since_last_save"] == "0", "a save point")
        assert node.stop() == 0
