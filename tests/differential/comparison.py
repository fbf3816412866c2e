"""Runs commands one at a time on two servers, and compares each reply and the final dataset."""

from __future__ import annotations

from collections.abc import Iterable

from tests.differential.executor import Argument, Outcome, Server

UNORDERED = frozenset({b"keys", b"smembers", b"sunion", b"sinter", b"sdiff", b"hkeys", b"hvals"})
"""Commands that return an array in unspecified order."""

SCANS = frozenset({b"scan", b"sscan"})
"""Commands that return a cursor and an array in unspecified order."""

PAIRWISE_UNORDERED = frozenset({b"hgetall"})
"""Commands that return a flat array of pairs in unspecified order."""

READERS: dict[object, tuple[Argument, ...]] = {
    b"string": ("GET",),
    b"list": ("LRANGE", 0, -1),
    b"hash": ("HGETALL",),
    b"set": ("SMEMBERS",),
    b"zset": ("ZRANGE", 0, -1, "WITHSCORES"),
}
"""The command that reads a whole value of each type. The key goes after the command name."""

EXPIRY_TOLERANCE_MS = 5000

Command = tuple[Argument, ...]
Data = dict[bytes, tuple[object, object, int]]
"""The type, value and expiry (-1 for none) of every key in a database."""


def compare(ours: Server, theirs: Server, commands: Iterable[Command]) -> None:
    """Flush both, run the commands on both, and compare every reply and then all data."""
    ours.run("FLUSHALL")
    theirs.run("FLUSHALL")
    history: list[Command] = []
    for command in commands:
        history.append(command)
        mine, real = ask(ours, command), ask(theirs, command)
        assert mine == real, f"after {history[:-1]}\n{command} gave {mine}, Redis gives {real}"
    mine_all, real_all = dump(ours), dump(theirs)
    assert dumps_match(mine_all, real_all), f"after {history} we hold {mine_all}, Redis holds {real_all}"


def ask(server: Server, command: Command) -> Outcome:
    """Run a command, and sort the reply if its order is unspecified."""
    outcome = server.run(*command)
    name = command[0] if isinstance(command[0], bytes) else str(command[0]).encode()
    value = outcome.value
    if isinstance(value, list):
        if name.lower() in UNORDERED:
            return Outcome(outcome.kind, sorted(value))
        if name.lower() in SCANS:
            cursor, found = value
            return Outcome(outcome.kind, [cursor, sorted(found)])
        if name.lower() in PAIRWISE_UNORDERED:
            return Outcome(outcome.kind, sorted(zip(value[::2], value[1::2], strict=True)))
    return outcome


def dumps_match(first: Data, second: Data) -> bool:
    """Whether two dumps match. Expiries may differ, because the servers ran at different times."""
    return first.keys() == second.keys() and all(
        first[key][:2] == second[key][:2] and abs(first[key][2] - second[key][2]) <= EXPIRY_TOLERANCE_MS
        for key in first
    )


def dump(server: Server) -> Data:
    """Read the selected database."""
    keys = server.run("KEYS", "*").value
    assert isinstance(keys, list)
    found: Data = {}
    for key in sorted(keys):
        kind = server.run("TYPE", key).value
        name, *rest = READERS[kind]
        value = ask(server, (name, key, *rest)).value
        expiry = server.run("PEXPIRETIME", key).value
        assert isinstance(expiry, int)
        found[key] = (kind, value, expiry)
    return found
