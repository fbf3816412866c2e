"""The sweep keeps up with the command table. No time is judged here."""

from shoal.node import builtin_commands
from shoal.node.commands.registry import COMMANDS
from tests.bench.complexity import GROUPS
from tests.bench.sweep_cases import ARRAYS, CASES, cases_in, command_of
from tests.bench.sweep_module_cases import MODULE_CASES

NOT_MEASURED = {
    *("MIGRATE", "WAITAOF"),  # they need another node or a file
    *("PFDEBUG", "PFSELFTEST", "BF.DEBUG", "CF.DEBUG"),  # tools for tests
    *("BF.LOADCHUNK", "CF.LOADCHUNK"),  # a chunk would have to be made for each server
    "TIMESERIES.REFRESHCLUSTER",  # it does nothing
    *("DELIFEQ", "PLAIN-SCAN", "PLAIN-XREAD"),  # Redis lacks them
}
"""Of the search, only the common commands are measured."""


def test_every_data_command_has_a_case() -> None:
    builtin_commands.load()
    texts = [ARRAYS, *CASES.values(), *(text for text, _ in MODULE_CASES.values())]
    measured = {command_of(case) for text in texts for case in cases_in(text)}
    wanted = {
        spec.name
        for spec in COMMANDS.values()
        if spec.group in {*GROUPS, "module"} and spec.plug_in is None and not spec.name.startswith("FT.")
    }
    assert wanted - measured - NOT_MEASURED == set()
