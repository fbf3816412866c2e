"""Find the keys of a command. The server is asked, so that modules and newer commands work too."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import lru_cache
from operator import itemgetter

from shoal.cli.errors import ReplyError
from shoal.cli.network.blocking import BlockingClient

SCRIPT_CALLS = {b"EVAL", b"EVALSHA", b"FCALL", b"EVAL_RO", b"EVALSHA_RO", b"FCALL_RO"}
_CACHED_NAMES = 1024

_KeyRule = Callable[[Sequence[bytes]], Sequence[bytes]]


class KeyFinder:
    """Finds the keys of commands with the server's help.

    Asks once for each name. Only a command whose keys have no fixed positions costs a round trip.
    """

    def __init__(self, connection: Callable[[], BlockingClient]) -> None:
        self._connection = connection
        self._rule_for = lru_cache(_CACHED_NAMES)(self._read_rule)

    def keys_of(self, command: Sequence[bytes]) -> Sequence[bytes]:
        """Return the keys. There are none if the command is unknown, or the user may not run COMMAND."""
        return self._rule_for(command[0])(command)

    def _read_rule(self, name: bytes) -> _KeyRule:
        """Ask COMMAND INFO, and return a function that extracts the keys from such a command."""
        if name.upper() in SCRIPT_CALLS:
            return _script_keys
        with suppress(ReplyError, ValueError):
            (entry,) = self._connection().call("COMMAND", "INFO", name).items
            _, _, flags, first, last, step, *details = entry.items
            has_subcommands = any(subcommands.items for subcommands in details[3:4])
            if has_subcommands or any(flag.data == b"movablekeys" for flag in flags.items):
                return self._ask_for_keys
            if first.integer and step.integer:
                end = int(last.data) + 1  # a negative position counts from the end
                return itemgetter(slice(first.integer, end or None, step.integer))
        return lambda _: ()

    def _ask_for_keys(self, command: Sequence[bytes]) -> Sequence[bytes]:
        with suppress(ReplyError):
            return [key.data for key in self._connection().call("COMMAND", "GETKEYS", *command).items]
        return ()


def _script_keys(command: Sequence[bytes]) -> Sequence[bytes]:
    with suppress(IndexError, ValueError):
        return command[3 : 3 + int(command[2])]
    return ()
