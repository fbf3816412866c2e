"""The commands that a client has queued since MULTI."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import field

from shoal.node.resp.parser import Arguments
from shoal.node.server.state.command_entry import CommandEntry
from shoal.support.lazy_dataclasses import dataclass

EXEC_ARITY = "EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command"
OPERANDS = {b"IFEQ": 2, b"IFNE": 2, b"NX": 1, b"XX": 1}
"""How many arguments follow each condition of EXEC, as in `EXEC IFEQ key value`. The first is a key."""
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


def channels_of(transaction: Transaction, exec_entry: CommandEntry, exec_argv: Arguments) -> set[bytes]:
    """Return the shard channels of a transaction, except for names that it also uses as keys."""
    channels: set[bytes] = set()
    keys: set[bytes] = set()
    for entry, argv in (*transaction.queued, (exec_entry, exec_argv)):
        names = channels if entry.spec.names_shard_channels else keys
        names.update(keys_of(None, entry, argv))
    return channels - keys


def condition_keys(argv: Sequence[bytes]) -> list[int]:
    """The positions of the keys in a full EXEC line; none if any condition is malformed."""
    found: list[int] = []
    position = 1
    while position < len(argv):
        operands = OPERANDS.get(argv[position].upper())
        if operands is None or position + operands >= len(argv):
            return []
        found.append(position + 1)
        position += 1 + operands
    return found
