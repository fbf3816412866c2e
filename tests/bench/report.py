"""The options, the Markdown tables and the result file that the benchmarks share."""

from __future__ import annotations

import json
import math
import platform
import re
import shlex
import sys
from argparse import ArgumentParser, Namespace
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from statistics import geometric_mean
from typing import ClassVar

from shoal.node.implementation import IS_COMPILED
from tests.bench.servers import PROGRAMS, REFERENCE, USUAL_SERVERS


def argument_parser(
    docstring: str, *, servers: Collection[str] = USUAL_SERVERS, cases: Collection[str] = ()
) -> ArgumentParser:
    """A parser for a benchmark whose docstring starts with "`command`: "."""
    command, _, description = docstring.partition(": ")
    parser = ArgumentParser(prog=command.strip("`"), description=description)
    parser.add_argument("--servers", nargs="+", choices=list(PROGRAMS), default=list(servers))
    parser.add_argument("--results", type=Path, metavar="FILE", help="append the rows to it as JSON lines")
    if cases:
        parser.add_argument("--cases", nargs="+", choices=list(cases), default=list(cases))
    return parser


def parse_options(parser: ArgumentParser) -> Namespace:
    """Parse the command line, and print a description of the machine."""
    options = parser.parse_args()
    if "shoal" in options.servers and not IS_COMPILED:
        parser.error("Shoal is not compiled. Build it, or choose other --servers.")
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    machine = f"{model[1] if model else 'Unknown CPU'} ({platform.machine()})"
    print(f"{machine}, Python {platform.python_version()}")
    Table.result_file = options.results
    command = shlex.join([*parser.prog.split(), *sys.argv[1:]])
    Table.record(command=command, machine=machine, python=platform.python_version())
    return options


class Table:
    """Prints a column for each server, and Shoal's figure divided by that of the server `reference`."""

    result_file: ClassVar[Path | None] = None
    """Each run appends a line that describes it, and then one for each row of any table."""

    def __init__(
        self,
        title: str,
        servers: Sequence[str],
        number_format: str = ".2f",
        *,
        reference: str | None = REFERENCE,
    ) -> None:
        self.missed: list[str] = []
        self._title = title
        self._servers = servers
        self._number_format = number_format
        self._reference = reference
        self._has_ratio = {"shoal", reference} <= set(servers)
        columns = [PROGRAMS[name].title if name in PROGRAMS else name for name in servers]
        if self._has_ratio:
            columns.append("Ratio")
        print(f"\n| {title} | {' | '.join(columns)} |\n|---|{'--:|' * len(columns)}")

    @classmethod
    def record(cls, **fields: object) -> None:
        """Append a line to the result file, if there is one."""
        if cls.result_file is not None:
            with cls.result_file.open("a") as file:
                print(json.dumps(fields), file=file)

    def add(
        self, label: str, figures: Mapping[str, float], *, at_least: float = 0, at_most: float | None = None
    ) -> None:
        """Print a row. The limits are the target for its ratio. A missing figure leaves its cell empty."""
        ratio, miss = self._ratio(figures), None
        if ratio is not None and (ratio < at_least or (at_most is not None and ratio > at_most)):
            miss = f"ratio {ratio:.3f}, target {at_least or at_most}"
        self._report(label, figures, miss)

    def add_absolute(self, label: str, figures: Mapping[str, float], *, at_most: float) -> None:
        """Print a row whose target is for Shoal's own figure."""
        figure = figures.get("shoal", 0)
        self._report(label, figures, f"{figure:.3f}, target {at_most}" if figure > at_most else None)

    def _ratio(self, figures: Mapping[str, float]) -> float | None:
        if not self._has_ratio or self._reference not in figures:
            return None
        reference = figures[self._reference]
        return figures["shoal"] / reference if reference else math.inf

    def _report(self, label: str, figures: Mapping[str, float], miss: str | None) -> None:
        cells = [
            format(figures[name], self._number_format) if name in figures else "" for name in self._servers
        ]
        if (ratio := self._ratio(figures)) is not None:
            cells.append(f"{ratio:.2f}")
        print(f"| {label} | {' | '.join(cells)} |", flush=True)
        self.record(table=self._title, row=label, figures=dict(figures), missed=miss)
        if miss is not None:
            self.missed.append(f"{self._title}, {label}: {miss}")


def geometric_means(rows: Sequence[Mapping[str, float]]) -> dict[str, float]:
    """For each server that has a figure in all rows."""
    servers = [name for name in rows[0] if all(name in row for row in rows)]
    return {name: geometric_mean(row[name] for row in rows) for name in servers}


def exit_status(*tables: Table) -> int:
    """Print the missed targets. Returns 1 if there are any."""
    missed = [f"missed: {line}" for table in tables for line in table.missed]
    print("", *missed, sep="\n")
    return int(bool(missed))
