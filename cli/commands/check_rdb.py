"""`shoal check-rdb`: validate a snapshot file and summarize its content."""

from __future__ import annotations

from pathlib import Path

from shoal.cli.console.output import Printer
from shoal.cli.console.wording import count
from shoal.cli.file_checks import SnapshotReport, check_snapshot, describe_snapshot, unix_ms
from shoal.cli.tasks import run_file_io


async def run_check_rdb(path: Path, printer: Printer) -> None:
    """Print a summary of the snapshot. Fails if it cannot be loaded."""
    printer.line(f"[offset 0] Checking RDB file {path}")
    report = await run_file_io(path, lambda: check_snapshot(path, unix_ms()))
    _print_report(report, printer)
    if report.error:
        printer.error(f"[offset {report.offset}] {report.error}")
    else:
        printer.ok(f"[offset {report.offset}] The snapshot is whole.")
    printer.document({"file": str(path), **describe_snapshot(report)})


def _print_report(report: SnapshotReport, printer: Printer) -> None:
    for name, value in report.auxiliary.items():
        printer.line(f"[info] AUX FIELD {name} = '{value}'")
    types = ", ".join(f"{keys} {kind}" for kind, keys in sorted(report.types.items()))
    printer.line(f"[info] RDB version {report.version}")
    printer.line(f"[info] {report.keys} keys read{': ' + types if types else ''}")
    printer.line(f"[info] {report.expires} expires")
    printer.line(f"[info] {report.expired} already expired")
    if report.functions:
        printer.line(f"[info] {count(report.functions, 'function library')}")
