"""What `shoal cli` does: run one command, read commands line by line, scan the keys, or load in bulk."""

from __future__ import annotations

import itertools
import os
import re
import sys
import time
from argparse import Namespace
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from shoal.cli.console.output import escape
from shoal.cli.console.passwords import PasswordFilter
from shoal.cli.console.terminal import print_stderr
from shoal.cli.errors import CliError, ConnectionLostError, OutputError
from shoal.cli.network.blocking import Frame
from shoal.cli.shell.analysis import find_big_keys, watch_statistics
from shoal.cli.shell.formatting import format_lines, format_raw
from shoal.cli.shell.monitor import ClusterMonitor
from shoal.cli.shell.session import Session
from shoal.node.resp.inline import UnbalancedQuotes, split_words

if TYPE_CHECKING:
    from shoal.cli.shell.editor import Editor
    from shoal.cli.shell.help import Help

_STREAMING = {b"SUBSCRIBE", b"PSUBSCRIBE", b"SSUBSCRIBE", b"MONITOR"}
_REPEAT_COUNT = re.compile(rb"\d{1,18}")
_REPORTS = {
    b"INFO", b"LOLWUT", b"CLIENT INFO", b"CLIENT LIST", b"CLUSTER INFO", b"CLUSTER NODES", b"LATENCY DOCTOR",
    b"LATENCY GRAPH", b"MEMORY DOCTOR", b"MEMORY MALLOC-STATS",
}  # fmt: skip
"""Commands whose reply is text with line breaks. RESP2 has no type for that."""


def run_shell(options: Namespace) -> int:
    """Return the exit status. As in redis-cli, an error reply counts as a failure only with -e."""
    command = _build_command(options)
    is_raw = not sys.stdout.isatty() if options.raw is None else options.raw
    with closing(Session(options)) as session:
        shell = Shell(session, is_raw=is_raw, stops_on_error=options.fail_on_error)
        session.connection()
        if options.pipe:
            return shell.pipe()
        if options.scan or options.bigkeys or options.memkeys or options.stat:
            shell.scan_or_stat(options)
        elif command:
            for number in itertools.count() if options.repeat < 0 else range(options.repeat):
                time.sleep(options.interval if number else 0)
                shell.execute(command)
        elif sys.stdin.isatty():
            shell.interact()
        else:
            for line in sys.stdin.buffer:
                if not shell.execute_line(line):
                    break
    return 0


def _build_command(options: Namespace) -> list[bytes]:
    words = [os.fsencode(word) for word in options.argv]
    if options.read_last:
        words.append(sys.stdin.buffer.read())
    if options.eval is None:
        return words
    keys = words.index(b",") if b"," in words else len(words)
    return [b"EVAL", Path(options.eval).read_bytes(), b"%d" % keys, *words[:keys], *words[keys + 1 :]]


def _open_editor(may_be_command: Callable[[Sequence[bytes]], bool]) -> Editor | None:
    """Return the line editor, or None if the output is no capable terminal. `input` then reads the lines."""
    with suppress(ImportError):
        if sys.stdout.isatty() and os.environ.get("TERM") not in ("dumb", "unknown"):
            from shoal.cli.shell.editor import Editor

            return Editor(may_be_command)
    with suppress(ImportError):
        import readline  # noqa: F401 - gives input() line editing
    return None


class Shell:
    """Runs commands and prints their replies."""

    def __init__(self, session: Session, *, is_raw: bool, stops_on_error: bool) -> None:
        self._session = session
        self._is_raw = is_raw
        self._stops_on_error = stops_on_error

    def execute(self, command: Sequence[bytes]) -> None:
        name = command[0].upper()
        if name in (b"HELP", b"?") and (text := self._help.answer(command)):
            self._print(text.checked() if self._stops_on_error else text)
            return
        if name == b"MONITOR" and len(command) == 1 and self._session.means_all_shards():
            self._monitor_cluster()
            return
        try:
            reply = self._session.run(command)
        except ConnectionLostError:
            if name == b"SHUTDOWN":
                return
            raise
        if reply.is_error:  # it may repeat the arguments
            passwords = PasswordFilter(list(map(os.fsdecode, command)))
            reply = Frame(reply.kind, os.fsencode(passwords.hide(os.fsdecode(reply.data))))
        if reply.kind in "$=" and _REPORTS & {name, b" ".join(command[:2]).upper()}:
            reply = Frame("=", reply.data.removesuffix(b"\n"))
        self._print(reply.checked() if self._stops_on_error else reply)
        if reply.is_error or reply.data == b"QUEUED":
            return
        if name.endswith(b"UNSUBSCRIBE"):  # it replies once per channel
            for _ in command[2:]:
                self._print(self._session.connection().receive())
        elif name in _STREAMING:
            with closing(self._session.connection()) as client:
                while True:
                    self._print(client.receive())

    def execute_line(self, line: bytes, *, may_repeat: bool = False) -> bool:
        """Run one line of input. Returns False if it asks to quit.

        With `may_repeat`, a number before the command says how often to run it.
        """
        if line.strip().lower() in (b"quit", b"exit"):
            return False
        try:
            command = split_words(line)
        except UnbalancedQuotes:
            raise CliError("the line has unbalanced quotes") from None
        count = 1 if command else 0
        if may_repeat and len(command) > 1 and _REPEAT_COUNT.fullmatch(command[0]):
            count = int(command.pop(0))
        for _ in range(count):
            self.execute(command)
        return True

    def interact(self) -> None:
        """Prompt until the end of input. Ctrl-C cancels the line, a blocked command or a subscription."""
        editor = _open_editor(self._help.may_be_command)
        while True:
            try:
                if editor:
                    editor.docs = self._help.docs()
                line = (editor.read_line if editor else input)(self._session.prompt)
                if not self.execute_line(os.fsencode(line), may_repeat=True):
                    return
            except KeyboardInterrupt:
                print_stderr("")
                if editor:
                    editor.cancel()
                    with suppress(CliError, KeyboardInterrupt):  # the prompt then says "not connected"
                        self._session.connection()
            except EOFError:
                print_stderr("", end="" if editor else "\n")
                return
            except OutputError:
                raise
            except CliError as problem:
                print_stderr(escape(str(problem)))

    def scan_or_stat(self, options: Namespace) -> None:
        """Run --scan, --bigkeys, --memkeys or --stat on all primaries."""
        scan = ("MATCH", options.pattern, "COUNT", options.count)
        with self._session.primaries(needs_all_keys=not options.stat) as clients:
            if options.scan:
                found = (Frame("$", key) for each in clients for keys in each.scan(*scan) for key in keys)
            else:
                lines = (
                    watch_statistics(clients, options.interval or 1)
                    if options.stat
                    else find_big_keys(clients, scan, by_memory=options.memkeys, pause=options.interval)
                )
                found = (Frame("+", line.encode()) for line in lines)
            for frame in found:
                self._print(frame)

    def pipe(self) -> int:
        """Load standard input, and return the exit status."""
        from shoal.cli.shell.pipe import run_pipe  # only this mode needs the parser of commands

        errors, replies = run_pipe(self._session)
        self._print(Frame("+", b"errors: %d, replies: %d" % (errors, replies)))
        return 1 if errors else 0

    @cached_property
    def _help(self) -> Help:
        from shoal.cli.shell.help import Help  # a single command does not need it

        return Help(self._session)

    def _monitor_cluster(self) -> None:
        with closing(ClusterMonitor(self._session)) as monitor:
            for reply in monitor.replies():
                self._print(reply.checked() if self._stops_on_error else reply)

    def _print(self, reply: Frame) -> None:
        data = format_raw(reply) if self._is_raw else "\n".join(format_lines(reply)).encode()
        try:
            sys.stdout.buffer.write(data + b"\n")
            sys.stdout.buffer.flush()
        except OSError as problem:
            raise OutputError(problem) from problem
