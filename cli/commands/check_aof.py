"""`shoal check-aof`: validate an AOF, and optionally truncate a damaged end."""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from tempfile import NamedTemporaryFile

from shoal.cli.console.output import Json, Printer, confirm
from shoal.cli.errors import CliError
from shoal.cli.file_checks import (
    AofReport,
    check_aof,
    describe_snapshot,
    files_of_manifest,
    unix_ms,
)
from shoal.cli.tasks import run_file_io


async def run_check_aof(path: Path, printer: Printer, *, fix: bool, yes: bool) -> None:
    """Check one file, or all files in a manifest. Fails if damage remains.

    Only the last file may be truncated, because only that one was being written during a crash. Truncating an
    earlier file would apply the later files to a dataset that never existed.
    """
    is_manifest = path.name.endswith(".manifest")
    files = await run_file_io(path, lambda: files_of_manifest(path)) if is_manifest else (path,)
    printer.line(f"Start checking {'Multi Part AOF' if is_manifest else 'Old-Style AOF'}")
    reports = []
    for file in files:
        report = await run_file_io(file, lambda file=file: check_aof(file, unix_ms()))  # type: ignore[misc]
        if not is_manifest:
            _refuse_other_file(file, report)
        if report.snapshot is not None and report.snapshot.is_newer:
            raise CliError(f"cannot check {report.name}: {report.error}")
        reports.append(report)
        _print_aof_report(report, printer)
        if not report.is_valid:
            break
    damaged = next((report for report in reports if not report.is_valid), None)
    if damaged is not None and fix:
        damaged = None if await _repair(damaged, files, printer, yes=yes) else damaged
    elif damaged is not None:
        printer.line("Use the --fix option to cut the file behind its last whole command.")
    if damaged is None:
        printer.ok("All AOF files and manifest are valid" if is_manifest else "The file is valid")
    printer.document({"file": str(path), "files": [_describe_aof(report) for report in reports]})


def _refuse_other_file(path: Path, report: AofReport) -> None:
    """Reject a file that does not look like an AOF, because `--fix` would destroy it."""
    if not (report.is_valid or report.commands or report.snapshot or path.suffix == ".aof"):
        raise CliError(
            f"{path} is not an append-only file; name a .aof file, or the .manifest file in appendonlydir"
        )


def _print_aof_report(report: AofReport, printer: Printer) -> None:
    if report.snapshot is not None and not report.snapshot.error:
        keys = report.snapshot.keys
        offset = report.snapshot.offset
        printer.line(f"[offset {offset}] RDB preamble is OK, {keys} keys read")
    printer.line(
        f"AOF analyzed: filename={report.name}, size={report.size}, ok_up_to={report.valid_until},"
        f" diff={report.size - report.valid_until}, commands={report.commands}"
    )
    if report.is_valid:
        printer.line(f"AOF {report.name} is valid")
        return
    reasons = [f"a MULTI at offset {report.valid_until} has no EXEC"] if report.in_transaction else []
    reasons += [report.error] if report.error else []
    reason = "; ".join(reasons) or "it ends in the middle of a command"
    printer.error(f"AOF {report.name} is not valid: {reason}")


async def _repair(report: AofReport, files: tuple[Path, ...], printer: Printer, *, yes: bool) -> bool:
    """Truncate a damaged file after its last complete command. Returns whether it did."""
    path = next(file for file in files if file.name == report.name)
    if path != files[-1]:
        printer.error(f"Failed to truncate AOF {report.name} because it is not the last file")
        return False
    if report.snapshot is not None and report.snapshot.error:
        printer.error(f"The snapshot at the beginning of {report.name} is damaged: nothing can be kept")
        return False
    lost = report.size - report.valid_until
    question = f"This will shrink {report.name} from {report.size} by {lost} bytes, to {report.valid_until}."
    if not confirm(printer, question, assume_yes=yes):
        return False
    end = await run_file_io(path, lambda: _truncate(path, report))
    printer.clear_problems()
    printer.line(f"The bytes that were cut off are in {end}")
    printer.line(f"Successfully truncated AOF {report.name}")
    return True


def _truncate(path: Path, report: AofReport) -> str:
    """Move the end to a new file, and return its path. Whole commands may follow the damage."""
    with path.open("r+b") as file:
        if os.fstat(file.fileno()).st_size != report.size:
            raise CliError(f"{path} has changed meanwhile, so it was not truncated; stop its server first")
        with NamedTemporaryFile(prefix=f"{path.name}.cut-", dir=path.parent, delete=False) as end:
            file.seek(report.valid_until)
            shutil.copyfileobj(file, end)
            end.flush()
            os.fsync(end.fileno())
        file.truncate(report.valid_until)
        os.fsync(file.fileno())
    return end.name


def _describe_aof(report: AofReport) -> dict[str, Json]:
    return {
        "name": report.name,
        "size": report.size,
        "whole_until": report.valid_until,
        "commands": report.commands,
        "valid": report.is_valid,
        "snapshot": None if report.snapshot is None else describe_snapshot(report.snapshot),
    }
