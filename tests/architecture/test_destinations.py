"""Each command without keys says where a plain port runs it. Otherwise one shard would answer for all."""

import pytest

from shoal.node import builtin_commands
from shoal.node.commands.registry import COMMANDS, command
from shoal.node.commands.spec import Flag, Merged, RunsOn

builtin_commands.load()


def test_every_built_in_command_has_keys_or_a_place():
    specs = [spec for each in COMMANDS.values() for spec in (each, *each.subcommands.values())]
    without_keys = {spec.name: spec for spec in specs if spec.handler and not (spec.keys or spec.plug_in)}
    assert {"INFO", "CLIENT|LIST", "FT.SEARCH", "TS.MGET"} <= without_keys.keys()
    assert [name for name, spec in without_keys.items() if spec.runs_on is None] == []


@pytest.mark.parametrize(
    ("runs_on", "merged", "error"),
    [
        (RunsOn.ALL_SHARDS, None, "declare `merged`"),
        (RunsOn.ALL_SLOTS, Merged.SUM, "not for plug-ins"),
        (RunsOn.WORKING_NODES, Merged.SUM, "a write needs"),
        (RunsOn.ENTRY, None, "a write needs"),
    ],
)
def test_a_place_that_cannot_work_is_refused(runs_on, merged, error):
    texts = dict.fromkeys(("group", "since", "complexity", "summary"), "")
    with pytest.raises(ValueError, match=error):
        command("MY.WRITE", arity=1, flags=Flag.WRITE, runs_on=runs_on, merged=merged, **texts)(
            lambda call: 1
        )
