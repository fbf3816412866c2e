"""A node's slow commands, from SLOWLOG GET, and its latency spikes, from LATENCY LATEST."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from shoal.cli.network.replies import Reply
from shoal.cli.observe.fields import Ask, as_list, as_text
from shoal.support.releases import TOOL_NAME

MAX_ENTRIES = 128
_COMMAND_LENGTH = 200
_POLLS = frozenset({"CLUSTER", "INFO", "DBSIZE", "HELLO", "PING"})


@dataclass(frozen=True, slots=True)
class SlowCommand:
    """`time` is in Unix seconds on the node's clock."""

    id: int
    time: int
    microseconds: int
    command: str
    client: str


@dataclass(frozen=True, slots=True)
class Spike:
    event: str
    time: int
    milliseconds: int


class SlowLog:
    """Reads a node's slow log incrementally.

    Entries can be large, so it asks for the newest, whose id tells how many more are new.
    """

    def __init__(self, ask: Ask) -> None:
        self._ask = ask
        self._last_id = -1
        self._entries: list[SlowCommand] = []

    async def read(self, own: Collection[str]) -> list[SlowCommand] | None:
        """Return the slow commands, newest first, or None if the node refuses.

        The tool's own commands, whose first two words are in `own`, are left out. So are the polls of
        Shoal's other commands, such as `shoal status`.
        """
        reply = await self._ask(("SLOWLOG", "GET", 1))
        if reply is None:
            return None
        entries = parse_slow_log(reply)
        if entries and (missing := entries[0].id - self._last_id) > 1:
            entries = parse_slow_log(await self._ask(("SLOWLOG", "GET", min(missing + 1, MAX_ENTRIES))))
        if new := [entry for entry in entries if entry.id > self._last_id]:
            foreign = [entry for entry in new if not _is_poll(entry, own)]
            self._last_id = new[0].id
            self._entries = [*foreign, *self._entries][:MAX_ENTRIES]
        return self._entries


def _is_poll(entry: SlowCommand, own: Collection[str]) -> bool:
    name = entry.command.partition(" ")[0]
    is_from_tool = entry.client.endswith(f" {TOOL_NAME}")
    return " ".join(entry.command.split()[:2]) in own or (is_from_tool and name in _POLLS)


def parse_slow_log(reply: Reply) -> list[SlowCommand]:
    entries = []
    for entry in as_list(reply)[:MAX_ENTRIES]:
        match entry:
            case [int(number), int(time), int(microseconds), list(arguments), *client] if _is_time(time):
                command = " ".join(map(as_text, arguments[:_COMMAND_LENGTH]))
                if len(command) > _COMMAND_LENGTH:
                    command = f"{command[:_COMMAND_LENGTH]}..."
                sender = " ".join(map(as_text, client[:2])).strip()
                entries.append(SlowCommand(number, time, microseconds, command, sender))
    return entries


def parse_spikes(reply: Reply) -> list[Spike]:
    """The last spike of each kind, newest first."""
    spikes = []
    for entry in as_list(reply):
        match entry:
            case [bytes(event), int(time), int(milliseconds), *_] if _is_time(time):
                spikes.append(Spike(as_text(event), time, milliseconds))
    return sorted(spikes, key=lambda spike: -spike.time)


def _is_time(seconds: int) -> bool:
    """Whether every platform can format it as a date."""
    return 0 <= seconds < 2**33
