"""Report output. Text from a server must not be able to control the terminal."""

from __future__ import annotations

import io
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.cli.console.output import Printer, escape, refuse_unless_forced, text_of, wrap
from shoal.cli.errors import CliError
from tests.cli.conftest import shoal


@given(st.binary(max_size=200))
def test_any_bytes_from_a_server_give_a_printable_line(data: bytes) -> None:
    out = io.StringIO()
    Printer(out=out).line(text_of(data))
    line = out.getvalue()
    assert line.endswith("\n")
    assert not any(ord(character) < 32 or 127 <= ord(character) < 160 for character in line[:-1])


def test_escapes_are_readable_and_plain_text_stays() -> None:
    assert escape("grün [OK] 例") == "grün [OK] 例"
    assert escape("\x1b[2J\r\nx\x7f\x9b\u202e") == "\\x1b[2J\\r\\nx\\x7f\\x9b\\u202e"
    assert text_of(b"\xff\x1b") == "\\xff\x1b"


def test_json_mode_prints_one_document_with_the_errors_and_no_lines() -> None:
    out = io.StringIO()
    printer = Printer(as_json=True, out=out)
    printer.ok("fine")
    printer.error("broken")
    printer.document({"nodes": []})
    problems = {"errors": ["broken"], "warnings": [], "accepted_losses": []}
    assert json.loads(out.getvalue()) == {"ok": False, **problems, "nodes": []}


def test_a_table_keeps_its_columns_apart() -> None:
    out = io.StringIO()
    Printer(out=out).table(["a", "long header"], [["wide cell", "x"], ["", "y"]])
    assert out.getvalue().splitlines() == ["a          long header", "wide cell  x", "           y"]


def test_a_command_that_prints_an_error_exits_with_1(monkeypatch: pytest.MonkeyPatch) -> None:
    async def run_ls(printer: Printer) -> None:
        printer.error("broken")
        printer.document({})

    monkeypatch.setattr("shoal.cli.commands.ls.run_ls", run_ls)
    done = shoal("ls", "--json")
    assert (done.status, done.document["ok"]) == (1, False)


def test_a_foreseen_loss_is_refused_unless_forced_and_then_stated() -> None:
    out = io.StringIO()
    printer = Printer(out=out)
    refuse_unless_forced(printer, [], "Wait.", force=False)
    with pytest.raises(CliError, match="A key goes") as refusal:
        refuse_unless_forced(printer, ["A key goes."], "Wait.", force=False)
    assert refusal.value.details == ["Wait. To accept this instead, add --force."]
    refuse_unless_forced(printer, ["A key goes."], "Wait.", force=True)
    assert (printer.exit_status, out.getvalue()) == (0, "[ACCEPTED] A key goes.\n")


def test_a_terminal_gets_whole_words_and_a_whole_command() -> None:
    text = "[WARNING] The node is near its cluster-node-timeout: shoal why cluster 127.0.0.1:7000"
    assert wrap(text, 32) == [
        "[WARNING] The node is near its",
        "   cluster-node-timeout:",
        "   shoal why cluster 127.0.0.1:7000",
    ]
    assert wrap(text, len(text)) == [text]
    out = io.StringIO()
    Printer(out=out).paragraph(text * 3)
    assert out.getvalue() == f"{text * 3}\n", "a pipe gets one line"
