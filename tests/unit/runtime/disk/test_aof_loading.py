"""Loading an AOF that is complete, truncated, corrupt, in several files or in the old layout."""

from __future__ import annotations

from pathlib import Path

import pytest

from shoal.cli.file_checks import check_aof
from shoal.node.dataset.digest import keyspace_digest
from shoal.node.resp.writer import encode_command
from shoal.node.runtime.disk.aof_loader import LoadingFailed
from tests.unit.runtime.disk.aof_node import NOW_MS, AofNode, loaded

FILL = b"x" * 190
COMMANDS: list[list[tuple[str | int | bytes, ...]]] = [
    [("SET", "string", FILL)],
    [("APPEND", "string", "\r\n*1\r\n$4\r\nPING\r\n")],
    [("RPUSH", "list", *(b"%d" % number + FILL for number in range(6)))],
    [("MULTI",), ("HSET", "hash", "field", FILL), ("SADD", "set", "1", "2"), ("LPOP", "list"), ("EXEC",)],
    [("ZADD", "zset", "1.5", "one", "-inf", "none")],
    [("SELECT", "1"), ("SET", "other", "", "EX", "100"), ("SELECT", "0")],
    [("SPOP", "set")],
    [("MULTI",), ("INCR", "count"), ("SELECT", "1"), ("INCR", "count"), ("SELECT", "0"), ("EXEC",)],
    [("SETRANGE", "string", "10", FILL)],
    [("HDEL", "hash", "field")],
    [("SET", "last", FILL * 3)],
]
"""The commands of each turn."""


def written(folder: Path, **directives: object) -> tuple[Path, list[tuple[int, str]]]:
    """Run COMMANDS. Returns the increment, and its size and the digest after each turn."""
    node = AofNode(folder, appendfsync="no", **directives)
    node.start()
    increment = node.append_only.directory.path("appendonly.aof.1.incr.aof")
    states = [(0, node.digest)]
    for commands in COMMANDS:
        node.run_all(commands)
        states.append((increment.stat().st_size, node.digest))
    node.append_only.finish()
    return increment, states


@pytest.mark.parametrize("annotated", [False, True])
@pytest.mark.slow
def test_an_aof_truncated_at_any_byte_loads_its_complete_commands(tmp_path: Path, annotated: bool) -> None:
    increment, states = written(tmp_path, aof_timestamp_enabled=annotated)
    data = increment.read_bytes()
    assert len(data) == states[-1][0] > 3000
    found = AofNode(tmp_path)
    for size in range(len(data) + 1) if not annotated else range(0, len(data), 97):
        with increment.open("r+b") as file:  # emptying it first would make ext4 write it to the disk
            file.write(data[:size])
            file.truncate()
        found.load()
        assert found.digest == max(state for state in states if state[0] <= size)[1], size
        assert increment.stat().st_size <= size
        assert data.startswith(increment.read_bytes())
        assert found.server.aof.current_size == found.append_only.directory.size()
    assert loaded(tmp_path).digest == found.digest


def test_without_aof_load_truncated_a_truncated_file_is_refused_unchanged(tmp_path: Path) -> None:
    increment, states = written(tmp_path)
    for size in (states[-1][0] - 1, states[4][0] - 30):
        increment.write_bytes(data := increment.read_bytes()[:size])
        with pytest.raises(
            LoadingFailed, match=r"Unexpected end of file .*incr\.aof at offset \d+\. You can"
        ):
            loaded(tmp_path, aof_load_truncated=False)
        assert increment.read_bytes() == data


def test_damage_is_refused_with_file_and_offset(tmp_path: Path) -> None:
    increment, states = written(tmp_path)
    data, place = increment.read_bytes(), states[2][0]
    increment.write_bytes(data[:place] + b"!!!" + data[place:])
    with pytest.raises(LoadingFailed) as refused:
        loaded(tmp_path)
    assert f"Bad file format reading the append only file {increment} at offset {place}" in str(refused.value)
    increment.write_bytes(data[:place] + encode_command([b"BLA", b"foo"]) + data[place:])
    with pytest.raises(LoadingFailed) as refused:
        loaded(tmp_path)
    assert f"Unknown command 'BLA' reading the append only file {increment} at offset {place}" in str(
        refused.value
    )


def test_a_base_that_is_damaged_or_cut_is_refused(tmp_path: Path) -> None:
    node = AofNode(tmp_path)
    node.start()
    base = node.append_only.directory.path("appendonly.aof.1.base.rdb")
    whole = base.read_bytes()
    for data in (whole[:-9], whole[:-1] + bytes([whole[-1] ^ 1]), b"REDIS9999" + whole[9:]):
        base.write_bytes(data)
        with pytest.raises(LoadingFailed, match=r"Error reading the RDB base file .*base\.rdb"):
            loaded(tmp_path)
    base.unlink()
    with pytest.raises(LoadingFailed, match=r"base\.rdb"):
        loaded(tmp_path)


def test_a_base_of_valkey_9_loads_and_the_check_agrees(tmp_path: Path) -> None:
    AofNode(tmp_path).start()
    base = tmp_path / "appendonlydir" / "appendonly.aof.1.base.rdb"
    deadline_ms = NOW_MS + 1000
    fields = b"\x01a\x011" + deadline_ms.to_bytes(8, "little") + b"\x01b\x012" + b"\xff" * 8
    base.write_bytes(b"VALKEY080\xfe\x00\x16\x04hash\x02" + fields + b"\xff" + bytes(8))
    assert loaded(tmp_path).run("HPEXPIRETIME", "hash", "FIELDS", 3, "a", "b", "c") == [deadline_ms, -1, -2]
    report = check_aof(base, NOW_MS)
    assert (report.error, report.snapshot.keys) == ("", 1)


@pytest.mark.parametrize("stays", [False, True])
def test_history_files_left_by_a_crash_are_deleted_at_startup(tmp_path: Path, *, stays: bool) -> None:
    AofNode(tmp_path).start()
    files = AofNode(tmp_path).append_only.directory
    old = files.path("appendonly.aof.0.base.rdb")
    old.write_bytes(b"all data as they were before")
    with files.manifest_path.open("a") as manifest:
        manifest.write("file appendonly.aof.0.base.rdb seq 1 type h\n")
    AofNode(tmp_path, aof_disable_auto_gc=stays).start()
    assert old.exists() == stays
    assert ("type h" in files.manifest_path.read_text()) == stays


def test_only_the_last_file_may_be_cut(tmp_path: Path) -> None:
    folder = tmp_path / "appendonlydir"
    folder.mkdir()
    first, second = folder / "a.1.incr.aof", folder / "a.2.incr.aof"
    manifest = folder / "appendonly.aof.manifest"
    manifest.write_text(
        "file a.1.incr.aof seq 1 type i\nfile a.2.incr.aof seq 2 type i\nfile gone.aof seq 9 type h\n"
    )
    first.write_bytes(encode_command([b"SET", b"a", b"1"]))
    second.write_bytes(encode_command([b"INCR", b"a"])[:-1])
    assert loaded(tmp_path).run("GET", "a") == "1"
    first.write_bytes(first.read_bytes()[:-1])
    second.write_bytes(encode_command([b"INCR", b"a"]))
    with pytest.raises(LoadingFailed, match="the truncated file is not the last file"):
        loaded(tmp_path)
    second.unlink()
    with pytest.raises(LoadingFailed, match=r"a\.2\.incr\.aof"):
        loaded(tmp_path)
    manifest.write_text("nonsense\n")
    with pytest.raises(LoadingFailed, match="at line 1 'nonsense': Invalid AOF manifest file format"):
        loaded(tmp_path)


def test_a_single_file_aof_is_upgraded_even_after_an_interruption(tmp_path: Path) -> None:
    old = tmp_path / "appendonly.aof"
    old.write_bytes(encode_command([b"SET", b"a", b"1"]))
    node = AofNode(tmp_path)
    node.start()
    assert node.run("INCR", "a") == 2
    assert not old.exists()
    manifest = node.append_only.directory.manifest_path
    assert manifest.read_text().splitlines()[0] == "file appendonly.aof seq 1 type b"
    assert loaded(tmp_path).run("GET", "a") == "2"
    (tmp_path / "appendonlydir" / "appendonly.aof").rename(old)
    manifest.write_text("file appendonly.aof seq 1 type b\n")
    assert loaded(tmp_path).run("GET", "a") == "1"


def test_expired_keys_stay_visible_to_replayed_commands(tmp_path: Path) -> None:
    node = AofNode(tmp_path)
    node.start()
    node.run("RPUSH", "list", "a")
    node.run("PEXPIREAT", "list", NOW_MS + 10)
    node.run("RPUSH", "list", "b")
    node.run("PERSIST", "list")
    node.run("SET", "dead", "1", "PXAT", NOW_MS + 10)
    again = loaded(tmp_path)
    again.server.keyspace.now_ms = NOW_MS + 20
    assert again.run("LRANGE", "list", 0, -1) == ["a", "b"]
    assert again.run("GET", "dead") is None


def test_loading_continues_after_a_command_fails(tmp_path: Path) -> None:
    node = AofNode(tmp_path)
    node.start()
    node.run("SET", "a", "1")
    increment = node.append_only.directory.path("appendonly.aof.1.incr.aof")
    with increment.open("ab") as file:
        file.write(encode_command([b"LPUSH", b"a", b"1"]) + encode_command([b"SET", b"b", b"2"]))
    found = loaded(tmp_path)
    assert (found.run("GET", "a"), found.run("GET", "b")) == ("1", "2")
    assert keyspace_digest(found.server.keyspace).hex() == found.digest
