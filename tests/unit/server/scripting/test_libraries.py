"""A library that a server has once accepted is not lost when it is loaded again."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from shoal.node.persistence.functions_payload import dump_functions
from tests.unit.runtime.disk.aof_node import AofNode, loaded
from tests.unit.server.client import World
from tests.unit.server.replication.pair import linked_pair

REGISTER = b"redis.register_function('f', function() return 7 end)"
SLOW = b"#!lua name=slow\nfor i = 1, 300000 do end " + REGISTER
OTHER = b"#!lua name=other\nredis.register_function('g', function() return 8 end)"
STALL_US = 600_000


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
    assert world.server.keyspace.functions == (code, OTHER)
    assert ask("FUNCTION", "LIST", "LIBRARYNAME", "bad") == [
        ["library_name", "bad", "engine", "LUA", "functions", []]
    ]
    assert ask("FUNCTION", "DELETE", "bad") == "OK"
    assert world.server.keyspace.functions == (OTHER,)


@pytest.mark.parametrize("code", [b"#!lua name=bad\nerror('no')", b"#!js name=bad\n"])
async def test_a_library_that_fails_survives_a_rewrite_without_a_preamble(
    tmp_path: Path, code: bytes
) -> None:
    node = AofNode(tmp_path, aof_use_rdb_preamble=False)
    node.start()
    node.server.keyspace.functions = (code, OTHER)
    async with trio.open_nursery() as nursery:
        node.append_only.run_with(nursery.start_soon)
        node.run("BGREWRITEAOF")
        await node.rewrite_done()
    restarted = loaded(tmp_path)
    assert restarted.server.keyspace.functions == (code, OTHER)
    assert restarted.run("FCALL", "g", 0) == 8
