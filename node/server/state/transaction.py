"""The commands that a client has queued since MULTI."""

from __future__ import annotations

from dataclasses import field

from shoal.lazy_dataclasses import dataclass
from shoal.node.resp.parser import Arguments
from shoal.node.server.state.command_entry import CommandEntry

BYTES_PER_ARGUMENT = 64
"""The approximate overhead of storing one argument of a queued command."""


@dataclass(slots=True, eq=False)
class Transaction:
    """A client's state between MULTI and EXEC."""

    queued: list[tuple[CommandEntry, Arguments]] = field(default_factory=list)
    queued_bytes: int = 0
    flags_of_any: int = 0
    """The union of the commands' flags. A script counts with its declared flags."""
    kinds: set[tuple[CommandEntry, int]] = field(default_factory=set)
    """Each command once, with those flags. The gates that close any of them close EXEC."""
    broken: bool = False
    """A command was refused, so EXEC replies EXECABORT."""

    def queue(self, entry: CommandEntry, argv: Arguments, flags: int) -> None:
        """Add a command. After an error nothing is kept, so later commands cannot affect EXEC's reply."""
        if self.broken:
            return
        self.queued.append((entry, argv))
        self.queued_bytes += sum(map(len, argv)) + BYTES_PER_ARGUMENT * len(argv)
        self.flags_of_any |= flags
        self.kinds.add((entry, flags))


def keys_of(transaction: Transaction | None, entry: CommandEntry, argv: Arguments) -> list[bytes]:
    """The keys or shard channels of a command. For EXEC, this includes those of the queued commands."""
    keys = [argv[position] for position in entry.spec.routed_positions(argv)]
    if entry.spec.name == "EXEC" and transaction is not None:
        return [
            queued[position]
            for queued_entry, queued in transaction.queued
            for position in queued_entry.spec.routed_positions(queued)
        ] + keys
    return keys
