"""The commands that a client has queued since MULTI."""

from __future__ import annotations

from dataclasses import dataclass, field

from shoal.node.resp.parser import Arguments
from shoal.node.server.command_entry import CommandEntry

BYTES_PER_ARGUMENT = 64
"""The approximate overhead of storing one argument of a queued command."""


@dataclass(slots=True)
class Transaction:
    """The commands queued since MULTI."""

    queued: list[tuple[CommandEntry, Arguments]] = field(default_factory=list)
    queued_bytes: int = 0
    flags_of_any: int = 0
    flags_of_all: int = -1
    """Of scripts those that they declare."""
    broken: bool = False
    """A command was refused while queueing: EXEC answers EXECABORT."""

    def queue(self, entry: CommandEntry, argv: Arguments, flags: int) -> None:
        """Add a command, of these flags. After an error none is kept: it must not decide EXEC's reply."""
        if self.broken:
            return
        self.queued.append((entry, argv))
        self.queued_bytes += sum(map(len, argv)) + BYTES_PER_ARGUMENT * len(argv)
        self.flags_of_any |= flags
        self.flags_of_all &= flags


def keys_of(transaction: Transaction | None, entry: CommandEntry, argv: Arguments) -> list[bytes]:
    """The keys (or shard channels) a command names; for EXEC also those of everything it is about to run."""
    keys = [argv[position] for position in entry.spec.routed_positions(argv)]
    if entry.spec.name == "EXEC" and transaction is not None:
        return [
            queued[position]
            for queued_entry, queued in transaction.queued
            for position in queued_entry.spec.routed_positions(queued)
        ] + keys
    return keys
