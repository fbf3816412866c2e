"""Where DUMP, RESTORE or an estimate fails, values go by their own commands, and lose nothing silently."""

from __future__ import annotations

import os

import pytest

from shoal.cli.transfer import dataset, verifier
from shoal.node.persistence.rdb_primitives import seal
from tests.cli.conftest import shoal
from tests.cli.copies.stand_in import answers, bulk, hang_up, lacks, once, stand_in
from tests.processes.nodes import running_node
from tests.support.peers import REDIS62_SERVER, STACK88_SERVER, needs

pytestmark = [pytest.mark.processes, needs(STACK88_SERVER)]

MOVE = ("cli", "--cluster", "import")
FAR_MS = 4_000_000_000_000
MANY = " ".join(f"{number} m{number}" for number in range(300))
STREAM = (
    "; ".join(f"XADD @ {number}-1 f v f w" for number in range(1, 21))
    + "; XGROUP CREATE @ g 0; XGROUP CREATE @ idle $; XGROUP CREATECONSUMER @ idle nobody"
    + "; XREADGROUP GROUP g ada COUNT 6 STREAMS @ >; XCLAIM @ g bob 0 5-1; XACK @ g 4-1"
    + f"; XTRIM @ MINID 2; XDEL @ 3-1 20-1; PEXPIREAT @ {FAR_MS}"
)
"""Its pending entries have two consumers, and include one that is trimmed and one that is deleted."""
OLD = {
    "string": f"SET @ {'ab' * 2000}",
    "number": "SET @ 1815",
    "empty": "SET @ ",
    "list": f"RPUSH @ {MANY}; PEXPIREAT @ {FAR_MS}",
    "set": f"SADD @ {MANY}",
    "hash": "HSET @ b 2 a 1",
    "zset": "ZADD @ 0.1 a 1e300 b -inf c",
    "stream": STREAM,
    "empty stream": "XADD @ MAXLEN 0 7-7 f v",
}
VALUES = OLD | {
    "fields": f"HSET @ a 1 b 2; HPEXPIREAT @ {FAR_MS} FIELDS 1 a",
    "json": 'JSON.SET @ $ {"a":[1,2.5],"b":true}',
}
CHANGES = {
    "number": "INCR @",
    "hash": "HSET @ c 3",
    "stream": "XACK @ g 5-1",
    "fields": "HPERSIST @ FIELDS 1 a",
}
WITHOUT_COMMANDS = {
    "bloom": "BF.ADD @ a",
    "retries": "XADD @ IDMP producer message * f v",
    "released": "XADD @ 1-1 f v; XGROUP CREATE @ g 0; XREADGROUP GROUP g a STREAMS @ >; "
    "XNACK @ g FAIL IDS 1 1-1",
}


def write(node, scripts):
    for key, script in scripts.items():
        for command in script.split("; "):
            node.ask(*(key if word == "@" else word for word in command.split(" ")))


@pytest.fixture(scope="module")
def started(tmp_path_factory):
    home = tmp_path_factory.mktemp("servers")
    with (
        running_node(home / "redis", "--save", "3600 1", command=(str(STACK88_SERVER),)) as redis,
        running_node(home / "shoal", "--save", "3600 1") as own,
    ):
        yield redis, own


@pytest.fixture
def servers(started, monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(verifier, "_RECHECK_PAUSES_SECONDS", (0, 0))
    for node in started:
        node.ask("FLUSHALL")
    return started


def succeeds(*arguments):
    done = shoal(*arguments, "--json")
    assert (done.status, done.document["warnings"]) == (0, []), done.out
    return done.document


def counters(node):
    """What `shoal compare` leaves out of a stream."""
    stream, groups = node.ask("XINFO", "STREAM", "stream"), node.ask("XINFO", "GROUPS", "stream")
    return [stream[stream.index(name) + 1] for name in ("entries-added", "max-deleted-entry-id")], groups


@pytest.mark.parametrize("is_reversed", [False, True], ids=["from Redis", "into Redis"])
@pytest.mark.parametrize("poor_side", ["source", "target"])
def test_values_are_copied_updated_and_moved_without_dump_and_restore(servers, poor_side, is_reversed):
    source, target = servers[::-1] if is_reversed else servers
    write(source, VALUES)
    poor = source if poor_side == "source" else target
    with stand_in(poor, lacks("DUMP", "RESTORE", "MIGRATE", "MEMORY")) as address:
        to, origin = (target.address, address) if poor is source else (address, source.address)
        for changes in ({}, {}, CHANGES):
            write(source, changes)
            succeeds("import", to, "--from", origin, "--copy")
            assert succeeds("compare", source.address, target.address)["compared_keys"] == len(VALUES)
        assert counters(target) == counters(source)
        succeeds("compare", origin, to)
        succeeds(*MOVE, to, "--from", origin)
    assert (source.ask("DBSIZE"), target.ask("DBSIZE")) == (0, len(VALUES))


@pytest.mark.parametrize("poor_side", ["source", "target"])
def test_what_commands_cannot_rebuild_is_named_and_stays(servers, poor_side):
    source, target = servers
    write(source, WITHOUT_COMMANDS | {"hash": VALUES["hash"]})
    poor = source if poor_side == "source" else target
    with stand_in(poor, lacks("DUMP", "RESTORE", "MIGRATE")) as address:
        to, origin = (target.address, address) if poor is source else (address, source.address)
        done = shoal(*MOVE, to, "--from", origin, "--json")
    assert (done.status, done.document["unsupported"]) == (1, sorted(WITHOUT_COMMANDS))
    assert (sorted(source.ask("KEYS", "*")), target.ask("KEYS", "*")) == (sorted(WITHOUT_COMMANDS), ["hash"])


@pytest.mark.parametrize(
    ("at_source", "at_target"),
    [
        ([lacks("DUMP")], [lacks("HPEXPIREAT")]),
        ([lacks("HPEXPIRETIME")], [lacks("RESTORE")]),
        ([lacks("DUMP"), answers("HPEXPIRETIME", b"-NOPERM no\r\n")], []),
    ],
)
def test_a_hash_never_arrives_without_the_ttls_of_its_fields(servers, at_source, at_target):
    source, target = servers
    write(source, {"fields": VALUES["fields"]})
    with stand_in(source, lacks("MIGRATE"), *at_source) as origin, stand_in(target, *at_target) as to:
        done = shoal("import", to, "--from", origin, "--json")
    assert (done.status, done.document["unsupported"]) == (1, ["fields"])
    assert (source.ask("DBSIZE"), target.ask("DBSIZE")) == (1, 0)


def test_a_delivery_just_before_the_deletion_of_a_stream_is_not_lost(servers):
    source, target = servers
    write(source, {"stream": STREAM})
    deliver = once("MULTI", lambda: write(source, {"stream": "XREADGROUP GROUP g late COUNT 1 STREAMS @ >"}))
    with stand_in(source, lacks("DUMP", "MIGRATE"), deliver) as origin:
        succeeds(*MOVE, target.address, "--from", origin)
    assert not source.ask("EXISTS", "stream")
    assert len(target.ask("XPENDING", "stream", "g", "-", "+", 9, "late")) == 1


def test_a_copy_without_dump_and_restore_does_not_give_the_source_the_targets_password(servers):
    source, target = servers
    write(source, OLD)
    source.ask("ACL", "SETUSER", "reader", "reset", "on", ">secret", "~*", "+@all", "-dump")
    target.ask("ACL", "SETUSER", "writer", "reset", "on", ">secret", "~*", "+@all", "-restore")
    urls = (f"redis://writer:secret@{target.address}", "--from", f"redis://reader:secret@{source.address}")
    done = shoal("import", *urls, "--copy")
    assert (done.status, source.calls("migrate")) == (0, 0)
    succeeds("compare", source.address, target.address)


def test_a_user_who_may_only_read_needs_neither_dump_nor_a_transaction(servers):
    source, target = servers
    write(source, OLD | {"fields": VALUES["fields"]})
    source.ask("ACL", "SETUSER", "reader", "on", ">secret", "~*", "+@read", "-dump")
    assert (
        shoal("import", target.address, "--from", f"redis://reader:secret@{source.address}", "--copy").status
        == 0
    )
    succeeds("compare", source.address, target.address)


@pytest.mark.parametrize(
    "reply", [bulk(seal(b"\x1f\x01\x02", 15)), b"$-1\r\n"], ids=["newer encoding", "nothing"]
)
def test_a_hash_is_moved_whatever_dump_returns(servers, reply):
    source, target = servers
    write(source, {"hash": VALUES["hash"]})
    with stand_in(source, answers("DUMP", reply), lacks("EVAL", "MIGRATE")) as origin:
        succeeds(*MOVE, target.address, "--from", origin)
    assert (source.ask("DBSIZE"), target.ask("HGETALL", "hash")) == (0, ["b", "2", "a", "1"])


@pytest.mark.parametrize(("kind", "copies", "text"), [(34, 0, "members expire"), (60, 1, "does not know")])
def test_a_payload_that_may_hold_more_than_commands_read_is_not_passed_over(servers, kind, copies, text):
    source, target = servers
    write(source, {"set": "SADD @ a"})
    with stand_in(source, answers("DUMP", bulk(seal(bytes([kind, 1]), 17)))) as origin:
        assert text in shoal("import", target.address, "--from", origin, "--copy").out
    assert target.ask("DBSIZE") == copies


@pytest.mark.parametrize(("expiry", "copies"), [(FAR_MS, 0), (-1, 1)])
def test_a_set_is_not_copied_without_the_expiries_of_its_members(servers, expiry, copies):
    source, target = servers
    write(source, {"set": "SADD @ a"})
    rules = lacks("DUMP", "MIGRATE"), answers("SPEXPIRETIME", b"*1\r\n:%d\r\n" % expiry)
    with stand_in(source, *rules) as origin:
        result = shoal(*MOVE, target.address, "--from", origin)
    assert ("members expire" in result.out) == (not copies)
    assert (target.ask("DBSIZE"), source.ask("DBSIZE")) == (copies, 1 - copies)


def test_a_stream_is_staged_again_if_a_reply_is_lost(servers):
    source, target = servers
    write(source, {"stream": STREAM})
    with stand_in(target, lacks("RESTORE"), once("XADD", hang_up, skip=10)) as to:
        succeeds("import", to, "--from", source.address, "--copy")
    succeeds("compare", source.address, target.address)


@needs(REDIS62_SERVER)
def test_streams_go_into_redis_6_with_their_groups(servers, tmp_path):
    _, source = servers
    write(source, OLD)
    succeeds("backup", source.address, tmp_path / "backup")
    with running_node(tmp_path / "old", command=(str(REDIS62_SERVER),)) as old:
        assert succeeds("restore", old.address, tmp_path / "backup")
        succeeds("compare", source.address, old.address)
        write(old, {"stream": CHANGES["stream"]})
        assert shoal("restore", old.address, tmp_path / "backup", "--json").document["conflicts"] == [
            "stream"
        ]
        old.ask("FLUSHALL")
        succeeds("import", old.address, "--from", source.address, "--copy")
        succeeds("compare", source.address, old.address)
        old.ask("CONFIG", "SET", "save", "3600 1")
        succeeds(*MOVE, old.address, "--from", source.address)
    assert source.ask("DBSIZE") == 0


@pytest.mark.parametrize("large_bytes", [1 << 20, 1], ids=["dumped", "in chunks"])
def test_an_import_into_an_emulation_without_field_ttls_warns(servers, tmp_path, monkeypatch, large_bytes):
    monkeypatch.setattr(dataset, "_BATCH_BYTES", 1)
    monkeypatch.setattr(dataset, "_LARGE_BYTES", large_bytes)
    source, _ = servers
    write(source, {"fields": VALUES["fields"]})
    with running_node(tmp_path / "old", "--emulate", "redis:7.0") as old:
        (warning,) = shoal("import", old.address, "--from", source.address, "--json").document["warnings"]
    assert "fields with TTLs" in warning


def test_values_that_exceed_their_estimates_are_batched_anew_or_read_in_chunks(servers, monkeypatch):
    for name, size in (("_BATCH_BYTES", 100_000), ("_LARGE_BYTES", 200_000), ("_MAX_REPLY_BYTES", 200_000)):
        monkeypatch.setattr(dataset, name, size)
    source, target = servers
    source.ask("RPUSH", "large", *(os.urandom(1000) for _ in range(300)))
    source.ask("MSET", *(word for number in range(20) for word in (number, os.urandom(40_000))))
    batches = []
    send = verifier._Verifier.send
    monkeypatch.setattr(
        verifier._Verifier, "send", lambda sink, batch: batches.append(batch.size) or send(sink, batch)
    )
    with (
        stand_in(source, answers("MEMORY", b":10\r\n")) as origin,
        stand_in(target, restores := once("RESTORE", list)) as to,
    ):
        succeeds("import", to, "--from", origin, "--copy")
        succeeds("compare", origin, target.address)
    assert b"large" not in [words[1] for words in restores.seen] and max(batches) <= 200_000


@pytest.mark.parametrize("hangs_up", [False, True])
def test_a_value_whose_payload_is_too_large_for_the_target_goes_in_chunks(servers, hangs_up):
    def limit(words, forward):
        if sum(map(len, words)) < 1_000_000:
            return forward(words)
        if hangs_up:
            raise ConnectionError
        return b"-ERR max request size exceeded\r\n"

    source, target = servers
    source.ask("RPUSH", "photos", *(os.urandom(100_000) for _ in range(25)))
    with stand_in(target, limit) as to:
        succeeds("import", to, "--from", source.address, "--copy")
        source.ask("RPUSH", "photos", "more")
        succeeds("import", to, "--from", source.address, "--copy")
    succeeds("compare", source.address, target.address)
