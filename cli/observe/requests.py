"""Sends the observer's commands to one node, and keeps account of them."""

from __future__ import annotations

from math import inf

import trio

from shoal.cli.errors import ReplyError
from shoal.cli.network.client import Client, Command
from shoal.cli.network.replies import Reply
from shoal.cli.observe.activity import Counts

TIMEOUT = 5.0
RETRY_REFUSED_SECONDS = 30


class Requests:
    """Sends commands to a node, and counts them. A command's title is its first two words."""

    def __init__(self, link: Client) -> None:
        self.titles: set[str] = set()
        """The titles of all commands so far."""
        self._link = link
        self._own = Counts()
        self._refusals: dict[str, tuple[float, ReplyError]] = {}
        """By title, when a command was refused, and how."""

    @property
    def forbidden(self) -> list[str]:
        """The commands that the ACL user may not run."""
        titles = (title for title, (_, error) in self._refusals.items() if error.code == "NOPERM")
        return sorted({"INFO" if title.startswith("INFO") else title for title in titles})

    @property
    def command_names(self) -> frozenset[str]:
        """The names that INFO commandstats may have for the commands so far: with a subcommand or without."""
        names = {title.lower().replace(" ", "|") for title in self.titles}
        return frozenset(names | {name.partition("|")[0] for name in names})

    def take_counts(self) -> Counts:
        """What the requests have added to the node's counters since the last call."""
        own = self._own
        self._own = Counts()
        return own

    async def ask(self, command: Command) -> Reply:
        """Send one command, and return its reply, or None for an error."""
        (reply,) = await self.send(command)
        return None if isinstance(reply, ReplyError) else reply

    async def send(self, *commands: Command) -> list[Reply]:
        """Send a pipeline, but answer recently refused commands with their cached error.

        That spares the node's error counters and its ACL log.
        """
        now = trio.current_time()
        replies: dict[Command, Reply] = {}
        for command in commands:
            refused_at, error = self._refusals.get(_title(command), (-inf, None))
            if now - refused_at < RETRY_REFUSED_SECONDS:
                replies[command] = error
        due = [command for command in commands if command not in replies]
        for command, reply in zip(due, await self._link.call_many(due, timeout=TIMEOUT), strict=True):
            replies[command] = reply
            self._record(_title(command), reply, now)
        return [replies[command] for command in commands]

    def _record(self, title: str, reply: Reply, now: float) -> None:
        self.titles.add(title)
        self._own.calls[title.lower().replace(" ", "|")] += 1
        self._refusals.pop(title, None)
        if isinstance(reply, ReplyError):
            self._own.errors[reply.code] += 1
            if reply.code in ("ERR", "NOPERM"):
                self._refusals[title] = now, reply


def _title(command: Command) -> str:
    return " ".join(map(str, command[:2]))
