"""Fetches the server's COMMAND DOCS, and answers the shell's `help`."""

from __future__ import annotations

import os
from collections.abc import Sequence
from itertools import dropwhile

from shoal.cli.console.output import escape
from shoal.cli.errors import CliError
from shoal.cli.network.blocking import Command, Frame
from shoal.cli.shell.command_docs import CommandDocs
from shoal.cli.shell.session import Session


class Help:
    """Keeps the docs of a session's server. They are empty while the server refuses them."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._docs = CommandDocs()
        self._failure = "its reply names no command"
        self._tried_login: list[Command] | None = None

    def docs(self) -> CommandDocs:
        """Return the docs. Until the server has told them, it is asked once for each login."""
        if not self._docs and self._tried_login != self._session.login:
            self._fetch()
        return self._docs

    def answer(self, command: Sequence[bytes]) -> Frame | None:
        """Answer HELP or `?`. Returns None if the server has such a command, as from a plug-in."""
        name, *topic = map(os.fsdecode, command)
        if not self._docs:
            self._fetch()
        if name.upper() in self._docs:
            return None
        if text := self._docs.help(topic):
            return Frame("=", text.encode())
        if not self._docs:
            return Frame("-", f"help needs the server's COMMAND DOCS: {self._failure}".encode())
        return Frame("-", f"no such command or group. The groups: {' '.join(self._docs.groups)}".encode())

    def may_be_command(self, line: Sequence[bytes]) -> bool:
        """Whether these words may be a command. Without docs any may, unless the server wants a login."""
        words = [os.fsdecode(word) for word in dropwhile(bytes.isdigit, line)]
        can_tell = bool(self._docs) or "NOAUTH" in self._failure
        return self._docs.has_command(words) or not can_tell

    def _fetch(self) -> None:
        self._tried_login = self._session.login
        try:
            self._docs = CommandDocs(self._session.command_docs().checked())
        except CliError as problem:
            self._failure = escape(str(problem))
