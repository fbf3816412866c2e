"""The options and the Markdown tables that the benchmarks share."""

from __future__ import annotations

import platform
import re
from argparse import ArgumentParser, Namespace
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from statistics import geometric_mean

from shoal.node.implementation import IS_COMPILED
from tests.bench.servers import PROGRAMS, REFERENCE, USUAL_SERVERS


def argument_parser(
    docstring: str, *, servers: Collection[str] = USUAL_SERVERS, cases: Collection[str] = ()
) -> ArgumentParser:
    """A parser for a benchmark whose docstring starts with "`command`: "."""
    command, _, description = docstring.partition(": ")
    parser = ArgumentParser(prog=command.strip("`"), description=description)
    parser.add_argument("--servers", nargs="+", choices=list(PROGRAMS), default=list(servers))
    if cases:
        parser.add_argument("--cases", nargs="+", choices=list(cases), default=list(cases))
    return parser


def parse_options(parser: ArgumentParser) -> Namespace:
    """Parse the command line, and print a description of the machine."""
    options = parser.parse_args()
    if "shoal" in options.servers and not IS_COMPILED:
        parser.error("Shoal is not compiled. Build it, or choose other --servers.")
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    print(
        f"{model[1] if model else 'Unknown CPU'} ({platform.machine()}), Python {platform.python_version()}"
    )
    return options


class Table:
    """Prints a column for each server, and Shoal's figure divided by that of the server `reference`."""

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

    def add(
        self, label: str, figures: Mapping[str, float], *, at_least: float = 0, at_most: float | None = None
    ) -> None:
        """Print a row. The limits are the target for its ratio. A missing figure leaves its cell empty."""
        cells = [
            format(figures[name], self._number_format) if name in figures else "" for name in self._servers
        ]
        if self._has_ratio and self._reference in figures:
            ratio = figures["shoal"] / figures[self._reference]
            cells.append(f"{ratio:.2f}")
            if ratio < at_least or (at_most is not None and ratio > at_most):
                self.missed.append(f"{self._title}, {label}: ratio {ratio:.3f}, target {at_least or at_most}")
        print(f"| {label} | {' | '.join(cells)} |", flush=True)

    def add_absolute(self, label: str, figures: Mapping[str, float], *, at_most: float) -> None:
        """Print a row whose target is for Shoal's own figure."""
        self.add(label, figures)
        if figures.get("shoal", 0) > at_most:
            self.missed.append(f"{self._title}, {label}: {figures['shoal']:.3f}, target {at_most}")


def geometric_means(rows: Sequence[Mapping[str, float]]) -> dict[str, float]:
    """For each server that has a figure in all rows."""
    servers = [name for name in rows[0] if all(name in row for row in rows)]
    return {name: geometric_mean(row[name] for row in rows) for name in servers}


def exit_status(*tables: Table) -> int:
    """Print the missed targets. Returns 1 if there are any."""
    missed = [f"missed: {line}" for table in tables for line in table.missed]
    print("", *missed, sep="\n")
    return int(bool(missed))
