"""The tool's output: report lines, colors, tables and the JSON document.

Text from a server may contain terminal control sequences. All report lines pass through this module, which
escapes them before it adds colors.
"""

from __future__ import annotations

import json
import os
import re
import sys
import textwrap
import unicodedata
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TextIO

from shoal.cli.console.passwords import PasswordFilter
from shoal.cli.console.terminal import print_stderr
from shoal.cli.errors import CliError, OutputError

Json = str | int | float | bool | Sequence["Json"] | Mapping[str, "Json"] | None

_BOLD = "\x1b[1m"
_GREEN = "\x1b[32;1m"
_YELLOW = "\x1b[33;1m"
_RED = "\x1b[31;1m"
_RESET = "\x1b[0m"
_UNSAFE_CATEGORIES = {"Cc", "Cf", "Cs", "Zl", "Zp"}
_INDENT = "   "
_FINAL_COMMAND = re.compile(r"(?<=: )(?:shoal|redis-cli|docker|kubectl|kill|rm) .*")


def escape(text: str) -> str:
    """Replace control characters with `\\xNN` or `\\uNNNN`."""
    if text.isascii() and text.isprintable():
        return text
    return "".join(_escape_character(character) for character in text)


def _escape_character(character: str) -> str:
    if unicodedata.category(character) not in _UNSAFE_CATEGORIES:
        return character
    return character.encode("unicode_escape").decode("ascii")


def text_of(data: bytes) -> str:
    """A server's bytes as text; bytes that are not UTF-8 become `\\xNN`."""
    return data.decode("utf-8", "backslashreplace")


def wrap(text: str, width: int) -> list[str]:
    """Break a text between words, and indent the later rows. A final command stays whole, for pasting."""
    if len(text) <= width:
        return [text]
    command = found[0] if (found := _FINAL_COMMAND.search(text)) else ""
    rows = textwrap.wrap(
        text.removesuffix(command),
        width,
        subsequent_indent=_INDENT if text.startswith((" ", "[")) else "",
        break_long_words=False,
        break_on_hyphens=False,
    )
    if command and len(rows[-1]) + 1 + len(command) <= width:
        rows[-1] += f" {command}"
    elif command:
        rows.append(_INDENT + command)
    return rows


class Printer:
    """Prints a command's report as lines or as one JSON document.

    JSON mode drops the lines, but lists warnings and errors in the document. The errors also decide the
    command's exit status.
    """

    def __init__(
        self,
        *,
        as_json: bool = False,
        out: TextIO | None = None,
        as_redis_cli: bool = False,
        passwords: PasswordFilter | None = None,
    ) -> None:
        self.passwords = passwords or PasswordFilter()
        self.as_json = as_json
        self.out = out or sys.stdout
        self.errors: list[str] = []
        self.warnings: list[str] = []
        self.accepted_losses: list[str] = []
        self.is_terminal = self.out.isatty()
        self.mimics_redis_cli = as_redis_cli or not self.is_terminal
        """Whether lines that redis-cli also prints must have its exact words, which scripts search for."""
        self._colored = self.is_terminal and "NO_COLOR" not in os.environ

    @property
    def is_brief(self) -> bool:
        """Whether a person reads the lines. They are then few, and name nodes by address instead of ID."""
        return not (self.as_json or self.mimics_redis_cli)

    @property
    def width(self) -> int:
        """The columns of the terminal that a person reads, or 0."""
        if self.is_brief:
            with suppress(OSError):
                return os.get_terminal_size(self.out.fileno()).columns
        return 0

    @property
    def exit_status(self) -> int:
        return 1 if self.errors else 0

    def line(self, text: str = "", color: str = "") -> None:
        if self.as_json:
            return
        text = escape(self.passwords.hide(text))
        if color and self._colored:
            text = f"{color}{text}{_RESET}"
        self._print(text)

    def paragraph(self, text: str, color: str = "") -> None:
        """Print sentences. Unlike a `line`, they are broken between words to fit a terminal."""
        width = self.width
        for row in wrap(escape(self.passwords.hide(text)), width) if width else [text]:
            self.line(row, color)

    def heading(self, text: str) -> None:
        self.line(text, _BOLD)

    def step(self, text: str) -> None:
        self.heading(f">>> {text}")

    def trace(self, text: str) -> None:
        """Print a step that scripts may look for, but that a person need not read."""
        if not self.is_brief:
            self.step(text)

    def ok(self, text: str) -> None:
        self.paragraph(f"[OK] {text}", _GREEN)

    def result(self, text: str) -> None:
        """Print what the command has done. It is marked as OK only if nothing has failed."""
        show = self.paragraph if self.errors else self.ok
        show(text)

    def warning(self, text: str) -> None:
        """Point out a risk or a surprise. Missing, stale, revived or evicted data is a `loss` instead."""
        self.warnings.append(text)
        self.paragraph(f"[WARNING] {text}", _YELLOW)

    def error(self, text: str) -> None:
        self.errors.append(text)
        self.paragraph(f"[ERR] {text}", _RED)

    def fail(self, reason: str) -> None:
        """Make the command fail without a line, because its report has shown the problem already."""
        self.errors.append(reason)

    def loss(self, text: str, *, is_accepted: bool) -> None:
        """Report missing, stale, revived or evicted data. It is an error unless an option has accepted it."""
        if not is_accepted:
            self.error(text)
        elif text not in self.accepted_losses:
            self.accepted_losses.append(text)
            self.paragraph(f"[ACCEPTED] {text}", _YELLOW)

    def repeat_problems(self, step: Printer) -> None:
        """Print the new warnings, losses and errors of a step whose own report is hidden."""
        for text in step.warnings:
            if text not in self.warnings:
                self.warning(text)
        for text in step.accepted_losses:
            self.loss(text, is_accepted=True)
        for text in step.errors:
            self.error(text)

    def failure(self, failure: CliError) -> None:
        """Print why a command has failed on standard error, and as a document in JSON mode."""
        stderr = Printer(out=sys.stderr, passwords=self.passwords)
        stderr.error(str(failure))
        for line in failure.details:
            stderr.line(f"   {line}")
        self.fail(str(failure))
        self.document({})

    def clear_problems(self) -> None:
        """Discard the warnings and errors so far. Only a command that has just repaired them may."""
        self.errors.clear()
        self.warnings.clear()

    def table(self, header: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
        """Print rows in aligned columns."""
        cells = [[escape(cell) for cell in row] for row in (header, *rows)]
        widths = [max(len(row[column]) for row in cells) for column in range(len(header))]
        for number, row in enumerate(cells):
            padded = "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True))
            self.line(padded.rstrip(), _BOLD if number == 0 else "")

    def document(self, fields: Mapping[str, Json]) -> None:
        """In JSON mode, print the result with `ok` and the problems added."""
        if not self.as_json:
            return
        whole: dict[str, Json] = {
            "ok": self.exit_status == 0,
            "errors": self.errors,
            "warnings": self.warnings,
            "accepted_losses": self.accepted_losses,
            **fields,
        }
        self._print(self.passwords.hide(json.dumps(whole, indent=2)))

    def _print(self, text: str) -> None:
        try:
            print(text, file=self.out, flush=True)
        except OSError as problem:
            raise OutputError(problem) from problem


def refuse_unless_forced(printer: Printer, losses: Sequence[str], remedy: str, *, force: bool) -> None:
    """Raise CliError for the losses that a command foresees, or with `force` state them as accepted.

    Call it before the first change. Each loss, and the `remedy` that avoids them, is a whole sentence.
    """
    if losses and not force:
        raise CliError(losses[0], [*losses[1:], f"{remedy} To accept this instead, add --force."])
    for text in losses:
        printer.loss(text, is_accepted=True)


def confirm(printer: Printer, question: str, *, assume_yes: bool) -> bool:
    """Ask for confirmation unless `assume_yes`. A typed `y` counts, but a pipe must send the word `yes`."""
    if assume_yes:
        return True
    is_typed = sys.stdin.isatty()
    hint = "[y/N]" if is_typed and printer.is_brief else "(type 'yes' to accept):"
    print_stderr(f"{escape(question)} {hint} ", end="")
    answer = sys.stdin.readline().strip().lower()
    if answer == "yes" or (is_typed and answer == "y"):
        return True
    printer.error("Not confirmed, nothing was changed. Answer yes, or pass --yes, to go on.")
    return False
