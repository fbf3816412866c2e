"""A write from a primary or an AOF is never skipped. An error that any server would get stops no node."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from shoal.node.resp.writer import encode_commands
from shoal.node.runtime.disk.aof_loader import LoadingFailed
from shoal.node.server.replication.auxiliary_fields import parse_position, snapshot_fields
from tests.unit.runtime.disk.aof_node import AofNode, loaded
from tests.unit.server.replication.pair import Pair, contents, linked_pair

UNSUPPORTED = {
    "RESTORE key 0 unreadable-payload": "restore",
    "FUNCTION RESTORE unreadable-payload": "function|restore",
    "SET key value FUTURE": "set",
    "PEXPIREAT text 1 FUTURE": "pexpireat",
    "INCR key FUTURE": "incr",
    "INCRBY key 1e30": "incrby",
    "SELECT 99": "select",
    "MOVE text 99": "move",
    f"EVALSHA {'0' * 40} 0": "evalsha",
    """EVAL "redis.pcall('JSON.SET', 'key', '$', 1, 'FUTURE')" 0""": "json.set",
    """EVAL "redis.pcall('RESTORE', 'key', 0, 'unreadable-payload')" 0""": "restore",
    """EVAL "redis.pcall('SELECT', 99)" 0""": "select",
}
"""Commands, and the name that the error gives."""
CONFLICTS = [
    "LPUSH text a",
    "INCR text",
    "RENAME missing key",
    "LSET missing 0 a",
    "XGROUP CREATE missing group 0",
    "FUNCTION DELETE missing",
    "JSON.SET missing $.a 1",
    "TS.ADD text 1 1",
    "TS.MADD missing 1 1",
]
HARMLESS = [
    "CLUSTER SETSLOT 1 STABLE",
    "CLUSTER FAILOVER FORCE",
    f"XGROUP CREATE s g 0 MKSTREAM ENTRIESREAD {-(1 << 63)}; DEL s",
    "BF.INSERT full CAPACITY 1 NONSCALING ITEMS a b c; DEL full",
    """EVAL "redis.call('INCR', 'text')" 0""",
    """EVAL "redis.call('INCR', 'hits') redis.call('EXPIRE', 'hits', 0.5)" 0""",
    """EVAL "redis.call('INCR', 'hits') redis.pcall('DEL', unpack(KEYS))" 0""",
    """EVAL "error('its own')" 0""",
]
FIRST = "SET text before"
LAST = "SET last after"

pytestmark = pytest.mark.slow
alone_and_in_multi = pytest.mark.parametrize("form", ["{}", "MULTI; INCR count; {}; EXEC"])


def encode(lines: str) -> bytes:
    return encode_commands([[word.encode() for word in shlex.split(line)] for line in lines.split(";")])


def replicate(pair: Pair, lines: str) -> int:
    """Put commands into the stream between two writes, and return the offset at which they begin."""
    pair.write(*FIRST.encode().split())
    start = pair.primary.replication.history.offset
    pair.primary.replication.stream.forward(encode(lines))
    pair.write(*LAST.encode().split())
    pair.primary.replication.stream.forward(encode("REPLCONF GETACK *"))
    pair.perform_effects()
    pair.deliver()
    return start


def load(folder: Path, lines: str) -> AofNode:
    node = AofNode(folder)
    node.start()
    increment = node.append_only.directory.path("appendonly.aof.1.incr.aof")
    increment.write_bytes(encode(f"{FIRST}; {lines}; {LAST}"))
    return loaded(folder)


@alone_and_in_multi
@pytest.mark.parametrize("line", [*UNSUPPORTED, *CONFLICTS])
def test_a_replica_resyncs_instead_of_confirming_a_failed_write(line: str, form: str) -> None:
    pair = linked_pair()
    (replica,) = pair.primary.replication.stream.attached
    start = replicate(pair, form.format(line))
    assert pair.replica.replication.history.offset == start
    assert not replica.has_applied(start + 1)
    assert (0, b"last") not in contents(pair.replica)
    pair.catch_up()
    assert contents(pair.replica) == contents(pair.primary)


@alone_and_in_multi
@pytest.mark.parametrize("line", [*HARMLESS, *CONFLICTS])
def test_a_replica_goes_on_after_a_harmless_error_or_if_writable_after_a_conflict(
    line: str, form: str
) -> None:
    pair = linked_pair()
    pair.replica.config.replica_read_only = line in HARMLESS
    replicate(pair, form.format(line))
    assert pair.replica.replication.history.offset == pair.primary.replication.history.offset
    assert (0, b"last") in contents(pair.replica)


def test_no_partial_resync_starts_from_half_of_a_transaction() -> None:
    pair = linked_pair()
    start = replicate(pair, "MULTI; INCR count; SET key value FUTURE; EXEC")
    replication = pair.replica.replication
    assert parse_position(snapshot_fields(pair.replica.context, replication.stream)) is None
    replication.become_primary()
    assert not replication.history.continues(pair.primary.replication.history.replid, start + 1)


@alone_and_in_multi
@pytest.mark.parametrize("line", UNSUPPORTED)
def test_an_aof_with_a_write_that_cannot_be_applied_is_refused(tmp_path: Path, line: str, form: str) -> None:
    with pytest.raises(LoadingFailed) as refused:
        load(tmp_path, form.format(line))
    assert f"incr.aof at offset {len(encode(FIRST))}: '{UNSUPPORTED[line]}' failed" in str(refused.value)


@alone_and_in_multi
def test_an_aof_loads_despite_errors_that_any_server_would_get(tmp_path: Path, form: str) -> None:
    lines = [form.format(line) for line in [*HARMLESS, *CONFLICTS]]
    node = load(tmp_path, ";".join([*lines, "EXEC"]))
    assert (0, b"last") in contents(node.server)
