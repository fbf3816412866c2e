"""A rule tells nodes to record commands, or to make some fail. `node/runtime/embedded_rules.py` obeys it.

Rules are used while a test's mocks are active, so this module imports its functions by name.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from enum import StrEnum
from io import FileIO
from json import loads
from os import SEEK_CUR, fstat, unlink
from pathlib import Path
from tempfile import mkstemp
from typing import Any, NamedTuple


class Delivery(StrEnum):
    """The results of `node/server/faults/deliveries.py`."""

    POP = "pop"
    """The command has handed out a message, and the server keeps no copy."""
    CLAIM = "claim"
    """The command has handed out a message, and the server keeps it as pending or in another key."""
    ACKNOWLEDGMENT = "acknowledgment"


class ReceivedCommand(NamedTuple):
    """A command as a node has recorded it. Bytes that are not UTF-8 are escaped as surrogates."""

    words: Sequence[str]
    keys: Sequence[str]
    far_patterns: Sequence[str]
    """The patterns of SORT whose keys may be in another slot."""
    database: int
    is_clustered: bool
    client: str = ""
    """The connection's ID and address, as its line of CLIENT LIST begins."""
    is_in_script: bool = False
    is_queued: bool = False
    writes: bool = False
    """Whether it runs now, and may write or publish."""
    queued: Sequence[ReceivedCommand] = ()
    watched: Sequence[str] = ()
    volatile: Sequence[str] = ()
    persistent: Sequence[str] = ()
    """The command's keys that exist before it runs, with and without a TTL. For a flush, its database's."""
    delivery: str = ""
    """What its reply shows that it has done with a queued message, if anything. See `Delivery`."""
    is_during_delay: bool = False
    """Whether a fault was holding another client's command."""
    exposed_to: Sequence[str] = ()
    """The kinds of fault that would make a difference for it."""
    fault: str = ""
    """The path of the rule that has hit it."""
    refusal: Sequence[str] = ()
    """For the kind "refusals": the emulated server, what it lacks, who has that, the client."""

    @property
    def name(self) -> str:
        return self.words[0]


class Recording:
    """Reads the commands that nodes append to a rule's file. Other processes than its owner may do so too."""

    def __init__(self, file: FileIO) -> None:
        self._file = file

    def read(self) -> list[ReceivedCommand]:
        """The commands since the last call."""
        *lines, unfinished = self._file.read().split(b"\n")
        self._file.seek(-len(unfinished), SEEK_CUR)
        commands: list[ReceivedCommand] = []
        latest: dict[str, int] = {}
        for fields in loads(b"[%b]" % b",".join(lines)):
            if (client := fields.pop("amends", None)) is None:
                command = _received(fields)
                if not command.is_in_script:
                    latest[command.client] = len(commands)
                commands.append(command)
            elif client in latest:
                commands[latest[client]] = commands[latest[client]]._replace(**fields)
        return commands

    def close(self) -> None:
        self._file.close()


class Rule(Recording):
    """A fault or recording that nodes apply to commands.

    Nodes append to its file: a line for each command if `kind` is "record", or else a byte for each match.
    A further line may amend a client's latest command, once that has finished.
    """

    def __init__(self, directory: Path | None, kind: str, **options: object) -> None:
        descriptor, self.path = mkstemp(prefix="shoal-rule-", dir=directory)
        super().__init__(FileIO(descriptor))  # it stays readable if the group stops
        self.message = {"path": self.path, "kind": kind, **options}

    @property
    def matches(self) -> int:
        return fstat(self._file.fileno()).st_size

    def close(self) -> None:
        super().close()
        with suppress(FileNotFoundError):
            unlink(self.path)


def _received(fields: dict[str, Any]) -> ReceivedCommand:
    queued = [ReceivedCommand(**each) for each in fields.pop("queued", ())]
    return ReceivedCommand(**fields, queued=queued)
