"""`shoal run --emulate`: lists what the emulated server has refused, even if the command has not noticed."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import suppress

from shoal.cli.errors import CliError
from shoal.cli.exploring.emulation_report import EmulationReport, Refusal
from shoal.cli.throwaway.runner import Command


def run_and_report(run: Callable[[Command], int], command: Command) -> int:
    """Return the status of `run`, after printing the refusals to standard error."""
    command.request("record_refusals")
    status = run(command)
    with suppress(CliError):  # the runner reports a supervisor that has died
        report = EmulationReport()
        report.add(map(Refusal._make, command.request("read_refusals")))
        for line in report.lines():
            print(line, file=sys.stderr)
    return status
