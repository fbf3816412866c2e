"""Which scripts are kept, and for how long."""

from __future__ import annotations

import sys

import pytest

from shoal.node.server.scripting.script_cache import KEPT_FROM_EVAL
from tests.unit.server.client import World, fields
from tests.unit.server.scripting.scripts import evict, kept, script


@pytest.mark.slow
def test_the_least_recently_used_eval_scripts_are_evicted() -> None:
    world = World()
    before, after, answer = evict(world.client())
    assert before == [1] * (KEPT_FROM_EVAL + 1)
    assert after == [1, 1, 1, 0, 0, 0, 1, 1]
    assert answer == "NOSCRIPT No matching script. Please use EVAL."
    assert fields(world.client()("INFO", "stats"))["evicted_scripts"] == "3"
    assert fields(world.client()("INFO", "memory"))["number_of_cached_scripts"] == str(KEPT_FROM_EVAL + 1)


def test_script_load_protects_a_script_that_eval_cached() -> None:
    """Redis 8.0 evicts it, although its client now relies on the digest."""
    client = World().client()
    client("EVAL", script(1)[0], 0)
    client("SCRIPT", "LOAD", script(1)[0])
    for number in range(2, KEPT_FROM_EVAL + 3):
        client("EVAL", script(number)[0], 0)
    assert kept(client, [1, 2, 3]) == [1, 0, 1]


def test_a_library_that_arrived_without_lua_is_compiled_once_lua_can_be_imported(monkeypatch) -> None:
    world = World()
    ask = world.client()
    world.server.keyspace.functions = (
        b"#!lua name=a\nredis.register_function('f', function() return 7 end)",
    )
    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, "shoal.node.scripting.interpreter", None)
        assert "cannot load the code of Lua" in str(ask("FCALL", "f", 0))
    assert "TRYAGAIN" in str(ask("FCALL", "f", 0))
    assert ask("FCALL", "f", 0) == 7
