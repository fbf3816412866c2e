"""A compiled node says so if its scripts cannot use the compiled Lua module."""

import pytest

from shoal.cluster.effects import Level, LogLine
from shoal.node.implementation import IS_COMPILED
from shoal.node.scripting import interpreter
from tests.unit.server.client import World

SCRIPT = "return redis.call('INCR', 'k')"


def warnings_after_two_scripts():
    client = World().client()
    assert [client("EVAL", SCRIPT, 0), client("EVAL", SCRIPT, 0)] == [1, 2]
    return [effect for effect in client.server.effects if isinstance(effect, LogLine)]


def test_a_sound_installation_has_no_warning():
    assert warnings_after_two_scripts() == []


@pytest.mark.skipif(not IS_COMPILED, reason="a pure node has no bridge")
@pytest.mark.parametrize("path", [None, b"/deleted/library.so"], ids=["no symbols", "no file"])
def test_scripts_run_without_the_module_and_the_log_warns_once(path, monkeypatch):
    monkeypatch.setattr(interpreter.library, "path_for", lambda module: path)
    assert warnings_after_two_scripts() == [LogLine(Level.WARNING, interpreter.NO_BRIDGE.decode())]
