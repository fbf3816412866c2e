"""Notes on standard error that say which part of a cluster a command has left out."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

from shoal.cli.console.output import escape
from shoal.cli.console.terminal import print_stderr
from shoal.cli.console.wording import count
from shoal.cli.network.blocking import BlockingClient, Frame
from shoal.cli.shell.shards import is_for_all_shards
from shoal.cli.topology.info_fields import other_databases, parse_info

_PER_NODE = {
    b"ACL", b"BGREWRITEAOF", b"BGSAVE", b"CLIENT KILL", b"CLIENT LIST", b"CLIENT PAUSE", b"CLIENT UNBLOCK",
    b"CLIENT UNPAUSE", b"CLUSTER", b"COMMANDLOG", b"CONFIG", b"DEBUG", b"FUNCTION", b"HOTKEYS", b"INFO",
    b"LASTSAVE", b"LATENCY", b"MEMORY", b"MODULE", b"MONITOR", b"PUBSUB", b"ROLE", b"SAVE", b"SCRIPT",
    b"SHUTDOWN", b"SLOWLOG", b"WAIT", b"WAITAOF",
}  # fmt: skip
_SAME_ON_ANY_NODE = {
    b"ACL CAT", b"ACL GENPASS", b"ACL WHOAMI", b"CLUSTER CONFIG-SET", b"CLUSTER INFO", b"CLUSTER KEYSLOT",
    b"CLUSTER NODES", b"CLUSTER SHARDS", b"CLUSTER SLOTS", b"MEMORY USAGE",
}  # fmt: skip
_MISSES = (*map(Frame, "_*%~"), Frame(":", b"0"), Frame(":", b"-2"), Frame("+", b"none"))


class Notes:
    """Prints each note once."""

    def __init__(self, *, is_enabled: bool) -> None:
        self._is_enabled = is_enabled
        self._printed: set[str] = set()

    def say(self, text: str) -> None:
        if self._is_enabled and text not in self._printed:
            self._printed.add(text)
            print_stderr(escape(text))

    def other_databases(self, clients: Iterable[BlockingClient]) -> None:
        """Name the other databases with keys. Otherwise the cluster looks empty, and FLUSHALL harmless."""
        sizes = Counter[int]()
        for client in clients:
            client.send(("INFO", "keyspace"))
            sizes.update(other_databases(parse_info(client.receive().text)))
        others = [f"-n {number} has {count(keys, 'key')}" for number, keys in sorted(sizes.items())]
        if others:
            self.say(f"This is only database 0; {', '.join(others)}.")


def is_per_node(command: Sequence[bytes]) -> bool:
    """Whether the command reads or changes only the node that gets it."""
    name = command[0].upper()
    if name in (b"SUBSCRIBE", b"PSUBSCRIBE"):
        return any(channel.startswith(b"__key") for channel in command[1:])  # keyspace notifications
    title = b" ".join(command[:2]).upper()
    if title in _SAME_ON_ANY_NODE:
        return False
    return name in _PER_NODE or title in _PER_NODE or is_for_all_shards(command)


def is_miss(reply: Frame) -> bool:
    """Whether this is what a command such as GET, HGETALL, EXISTS, TTL or TYPE replies for a missing key."""
    return reply in _MISSES
