"""Run a round's planned operations in series, and restore the cluster after each series.

Within a series, nothing waits for the cluster to recover, and a stopped node stays stopped until an operation
starts it. Only the commands of `shoal` wait for each other.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import nullcontext, suppress
from dataclasses import replace

import trio

from shoal.cli.errors import CliError
from shoal.cli.torture.clients import Clock
from shoal.cli.torture.convergence import wait_for_recovery
from shoal.cli.torture.options import FaultKind
from shoal.cli.torture.planned.members import Members
from shoal.cli.torture.planned.operations import USES_TOOL, PlannedOperation
from shoal.cli.torture.planned.schedule import Step, plan_series
from shoal.cli.torture.planned.tool import RefusedError, run_tool
from shoal.cli.torture.results import Incident, Round
from shoal.cli.torture.testbed import Testbed

_SETTLE_SECONDS = 1.0
"""How long the clients use the healthy cluster before each series, and after the last."""
_REPAIR_ATTEMPTS = 3
_ATTEMPT_SECONDS = 15.0
"""Enough for a full sync with the default `repl-diskless-sync-delay`."""


class Operator:
    """Works through the schedule of one round, and records each operation in its result."""

    def __init__(
        self, testbed: Testbed, result: Round, clock: Clock, announce: Callable[[Incident], None]
    ) -> None:
        self._testbed = testbed
        self._result = result
        self._clock = clock
        self._announce = announce
        self._members = Members(testbed)
        self._tool_lock = trio.Lock()
        self._failure: CliError | None = None

    async def run(self) -> None:
        """Raises CliError if a node exits by itself, or the cluster does not recover."""
        await trio.sleep(_SETTLE_SECONDS)
        for series in plan_series(self._result.settings, self._result.seed):
            first = len(self._result.incidents)
            await self._run_steps(series)
            await self._run_steps(self._remaining_starts(series))
            await self._repair()
            for incident in self._result.incidents[first:]:
                incident.recovered = self._clock()
            await trio.sleep(_SETTLE_SECONDS)

    def _remaining_starts(self, series: Sequence[Step]) -> list[Step]:
        """Return a start for each stopped node. They reuse the choices and delays of the series."""
        return [replace(step, kind=FaultKind.START) for step in series[: len(self._members.stopped)]]

    async def _run_steps(self, steps: Sequence[Step]) -> None:
        """Begin each operation at its time, and wait until all have ended."""
        async with trio.open_nursery() as nursery:
            for step in steps:
                if self._failure is not None:
                    break
                incident = Incident(step.kind, step.kind.value, self._clock())
                operation = PlannedOperation(self._testbed, self._members, step, incident)
                has_ended = trio.Event()
                nursery.start_soon(self._carry_out, operation, incident, has_ended)
                await (has_ended if step.is_awaited else operation.is_pending).wait()
                await trio.sleep(step.delay)
        if self._failure is not None:
            raise self._failure

    async def _carry_out(
        self, operation: PlannedOperation, incident: Incident, has_ended: trio.Event
    ) -> None:
        try:
            async with self._tool_lock if incident.kind in USES_TOOL else nullcontext():
                await self._members.refresh()
                incident.began = self._clock()
                self._result.incidents.append(incident)
                await operation.run()
        except RefusedError as refusal:
            incident.description += f" (not completed: {refusal})"
            self._result.incomplete_operations += 1
        except CliError as problem:
            self._failure = self._failure or problem
        incident.ended = self._clock()
        operation.is_pending.set()
        has_ended.set()
        if self._failure is None:
            self._announce(incident)

    async def _repair(self) -> None:
        """Complete the changes of the membership and run `shoal fix`, until the cluster is healthy."""
        for _ in range(_REPAIR_ATTEMPTS):
            await self._members.settle()
            with suppress(RefusedError):
                seed = self._members.running[0].announced
                await run_tool(self._testbed.directory, ["fix", seed, "--yes", "--force"])
            with trio.move_on_after(_ATTEMPT_SECONDS):
                await wait_for_recovery(self._testbed)
                break
        else:
            await wait_for_recovery(self._testbed)
        self._members.unsettled.clear()
