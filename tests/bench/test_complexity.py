"""The complexity benchmark keeps up with the command table. No time is judged here."""

from shoal.node import builtin_commands
from tests.bench.complexity import Dataset, cases, require_a_case_for_every_command
from tests.bench.complexity_cases import CONSTANT, LINEAR, QUADRATIC


def test_every_data_command_has_a_case_that_runs() -> None:
    builtin_commands.load()
    all_cases = list(cases(CONSTANT + LINEAR + QUADRATIC))
    require_a_case_for_every_command(all_cases)
    dataset = Dataset(100)
    for case in all_cases:
        dataset.measure(case, calls=1)
