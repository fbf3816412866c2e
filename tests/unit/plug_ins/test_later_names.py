"""A plug-in keeps the names that were free when it was written."""

from __future__ import annotations

import pytest

from shoal import plugin
from shoal.node.commands.registry import COMMANDS
from tests.differential.twin import Ours
from tests.unit.commands.pipelines import ask


def declare(name, group="module", **more):
    texts = {"since": "1.0.0", "complexity": "O(1)", "summary": "Returns 42."}
    plugin.command(name, arity=-2, flags=plugin.Flag.WRITE, group=group, **texts, **more)(lambda *_: 42)


@pytest.mark.parametrize("name", ["ARSET", "XNACK", "XCFGSET", "TRIMSLOTS", "CLIENT|CAPA"])
def test_its_command_runs_in_place_of_the_built_in_one(name, monkeypatch):
    of_client = COMMANDS[b"client"].subcommands
    monkeypatch.setitem(of_client, b"capa", of_client[b"capa"])  # restores it afterwards
    declare(name, keys=plugin.one_key(plugin.KeyUse.RW))
    ours = Ours()
    ask(ours, "XGROUP CREATE s g 0 MKSTREAM")
    for _ in range(2):
        assert ask(ours, f"{name.replace('|', ' ')} s g FAIL IDS 1 1-0") == b":42\r\n"
    with pytest.raises(ValueError, match="declared twice"):
        declare(name)


def test_no_array_is_created_that_the_aof_could_not_rebuild():
    declare("OWN", group="array")
    declare("ARMSET", group="array")
    assert ask(Ours(), "OWN a; ARSET a 0 x").startswith(b":42\r\n-ERR unknown command")


def test_its_categories_stay_the_same():
    declare("ONE", group="list", acl={"array"})
    declare("OTHER", group="array")
    assert COMMANDS[b"one"].acl_categories == {"list", "array", "write", "slow"}
    assert COMMANDS[b"other"].acl_categories == {"write", "slow"}
