"""A library that a server has once accepted is not lost when it is loaded again."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from shoal.node.persistence.functions_payload import dump_functions
from shoal.node.server.commands.functions import function_dump
from tests.unit.runtime.disk.aof_node import AofNode, loaded
from tests.unit.server.client import World
from tests.unit.server.replication.pair import Pair, linked_pair

REGISTER = b"redis.register_function('f', function() return 7 end)"
SLOW = b"#!lua name=slow\nfor i = 1, 300000 do end " + REGISTER
OTHER = b"#!lua name=other\nredis.register_function('g', function() return 8 end)"
STALL_US = 600_000
NAMELESS = (b"first", b"second")
CLASHING = {
    "one library name": (b"#!lua name=one\n" + REGISTER, b"#!lua name=one\n-- edited\n" + REGISTER),
    "one name in two engines": (b"#!lua name=one\n" + REGISTER, b"#!js name=one\n"),
    "one function name": (b"#!lua name=one\n" + REGISTER, b"#!lua name=two\n" + REGISTER),
}


def test_only_a_new_library_is_refused_after_half_a_second() -> None:
    world = World()
    ask = world.client()
    world.timer.step_us = STALL_US
    assert "FUNCTION LOAD timeout" in ask("FUNCTION", "LOAD", SLOW)
    world.server.keyspace.functions = (SLOW,)  # as a snapshot's loader does
    assert ask("FCALL", "f", 0) == 7


def test_a_slow_library_is_restored_from_a_dump() -> None:
    world = World()
    ask = world.client()
    world.timer.step_us = STALL_US
    assert ask("FUNCTION", "RESTORE", dump_functions([SLOW])) == "OK"


def test_a_stalling_replica_loads_the_library_of_its_primary(monkeypatch) -> None:
    pair = linked_pair()
    pair.write(b"FUNCTION", b"LOAD", SLOW)
    pair.perform_effects()
    clock = World().timer
    clock.step_us = STALL_US
    monkeypatch.setattr(pair.replica.context, "clock_ns", clock)
    monkeypatch.setattr(pair.replica.timer, "clock_ns", clock)
    pair.deliver()
    assert pair.replica.keyspace.functions == (SLOW,)


@pytest.mark.parametrize(
    "code",
    [b"#!lua name=bad\nerror('no')", b"#!lua name=bad\nwhile true do end", b"#!js name=bad\n"],
    ids=["raises", "never ends", "another engine"],
)
def test_a_saved_library_that_fails_stays_until_it_is_deleted(code: bytes) -> None:
    world = World()
    ask = world.client()
    world.server.keyspace.functions = (code,)
    world.timer.step_us = STALL_US
    assert ask("FCALL", "f", 0) == "ERR Function not found"
    world.timer.step_us = 0
    assert ask("FUNCTION", "LOAD", OTHER) == "other"
    assert world.server.keyspace.functions == (OTHER, code)
    assert ask("FUNCTION", "LIST", "LIBRARYNAME", "bad") == [
        ["library_name", "bad", "engine", "LUA", "functions", []]
    ]
    assert ask("FUNCTION", "DELETE", "bad") == "OK"
    assert world.server.keyspace.functions == (OTHER,)


@pytest.mark.parametrize("codes", CLASHING.values(), ids=CLASHING)
@pytest.mark.parametrize(
    ("change", "reply"),
    [
        (("LOAD", "REPLACE", b"#!lua name=one\n" + REGISTER.replace(b"7", b"9")), 9),
        (("DELETE", "one"), "ERR Function not found"),
    ],
    ids=["replace", "delete"],
)
def test_the_loser_of_a_clash_in_a_snapshot_does_not_undo_a_later_change(codes, change, reply) -> None:
    world = World()
    ask = world.client()
    world.server.keyspace.functions = codes
    assert ask("FCALL", "f", 0) == 7
    ask("FUNCTION", *change)
    assert ask("FCALL", "f", 0) == reply
    restarted = World()
    restarted.server.keyspace.functions = world.server.keyspace.functions
    assert restarted.client()("FCALL", "f", 0) == reply


@pytest.mark.parametrize("codes", CLASHING.values(), ids=CLASHING)
def test_the_loser_of_a_clash_reaches_no_replica(codes) -> None:
    pair = Pair()
    pair.primary.keyspace.functions = codes
    pair.replica.follow_primary("127.0.0.1", 6379)
    pair.catch_up()
    assert pair.replica.keyspace.functions == codes[:1]


@pytest.mark.parametrize("codes", CLASHING.values(), ids=CLASHING)
def test_the_loser_of_a_clash_is_not_dumped(codes) -> None:
    world = World()
    world.server.keyspace.functions = codes
    expected = dump_functions(codes[:1])
    assert function_dump(world.client().session) == expected


def test_a_library_that_compiles_after_a_restart_does_not_displace_its_substitute() -> None:
    world = World()
    ask = world.client()
    world.server.keyspace.functions = (SLOW,)
    world.timer.step_us = 100 * STALL_US
    assert ask("FCALL", "f", 0) == "ERR Function not found"
    world.timer.step_us = 0
    assert ask("FUNCTION", "LOAD", OTHER.replace(b"'g'", b"'f'")) == "other"
    restarted = World()
    restarted.server.keyspace.functions = world.server.keyspace.functions
    assert restarted.client()("FCALL", "f", 0) == 8


def test_saved_libraries_without_names_all_stay() -> None:
    world = World()
    ask = world.client()
    world.server.keyspace.functions = NAMELESS
    assert ask("FUNCTION", "LOAD", OTHER) == "other"
    assert world.server.keyspace.functions == (OTHER, *NAMELESS)
    names = [library[1] for library in ask("FUNCTION", "LIST")]
    assert ask("FUNCTION", "DELETE", names[2]) == "OK"
    assert world.server.keyspace.functions == (OTHER, NAMELESS[0])


def test_an_aof_replaces_only_the_library_that_it_names() -> None:
    world = World()
    functions = world.server.scripts.functions
    quoted = b'#!lua name=other"s"\n' + REGISTER
    functions.load_from_aof(OTHER, replace=False)
    functions.load_from_aof(quoted, replace=True)
    assert world.server.keyspace.functions == (OTHER, quoted)


@pytest.mark.parametrize(
    "codes",
    [(b"#!lua name=bad\nerror('no')",), (b"#!js name=bad\n",), NAMELESS],
    ids=["raises", "another engine", "no names"],
)
async def test_a_library_that_fails_survives_a_rewrite_without_a_preamble(
    tmp_path: Path, codes: tuple[bytes, ...]
) -> None:
    node = AofNode(tmp_path, aof_use_rdb_preamble=False)
    node.start()
    node.server.keyspace.functions = (*codes, OTHER)
    async with trio.open_nursery() as nursery:
        node.append_only.run_with(nursery.start_soon)
        node.run("BGREWRITEAOF")
        await node.rewrite_done()
    restarted = loaded(tmp_path)
    assert restarted.server.keyspace.functions == (OTHER, *codes)
    assert restarted.run("FCALL", "g", 0) == 8
