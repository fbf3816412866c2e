"""Keeps the commands of a link from a plain port in the link's database. Any other may be on another shard.

On such a link, a proxy forwards the commands of clients without cluster support.

This is checked before a command runs or is queued, so that a refused SELECT discards its transaction. After
an error of the handler, the commands behind it would write to the wrong database.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.node.dataset.algorithms.numbers import parse_integer
from shoal.node.resp.replies import CommandError
from shoal.node.server.state.command_entry import CommandEntry

MAY_LEAVE_DATABASE = frozenset({"COPY", "FLUSHALL", "MOVE", "SELECT", "SWAPDB"})


def check_stays_in(database: int, entry: CommandEntry, argv: Sequence[bytes], *, is_nested: bool) -> None:
    """Raise CommandError if a command would leave the database. A nested one is in MULTI or in a script."""
    name = entry.spec.name
    if name == "FLUSHALL" and is_nested:
        raise CommandError(
            "ERR FLUSHALL needs all shards, so it cannot run in a transaction or a script. Use FLUSHDB."
        )
    if any(parse_integer(number) not in (None, database) for number in _named_databases(name, argv)):
        where = " in a transaction or a script" if name == "SELECT" else ""
        raise CommandError(f"ERR {name} cannot reach another database{where}: it may be on another shard")


def _named_databases(name: str, argv: Sequence[bytes]) -> Sequence[bytes]:
    """Return the arguments of a command that are database numbers."""
    if name == "COPY":
        return [argv[at + 1] for at in range(3, len(argv) - 1) if argv[at].upper() == b"DB"]
    if name in ("SELECT", "SWAPDB"):
        return argv[1:]
    return argv[2:] if name == "MOVE" else ()
