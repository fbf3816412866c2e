"""`--bigkeys`, `--memkeys` and `--stat`, with the output of redis-cli. Several servers are added up."""

from __future__ import annotations

import itertools
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from shoal.cli.console.output import escape
from shoal.cli.network.blocking import BlockingClient, Command
from shoal.cli.topology.info_fields import keys_by_database, parse_info
from shoal.node.resp.inline import quote

_SIZES = {
    "list": ("LLEN", "items"), "hash": ("HLEN", "fields"), "stream": ("XLEN", "entries"),
    "string": ("STRLEN", "bytes"), "set": ("SCARD", "members"), "zset": ("ZCARD", "members"),
    "array": ("ARCOUNT", "elements"),
}  # fmt: skip
"""For each type, the command that gives a value's size, and the unit."""
_SCANS_PER_PAUSE = 100
_INTRODUCTION = (
    "",
    "# Scanning the entire keyspace to find biggest keys as well as",
    "# average sizes per key type.  You can use -i 0.1 to sleep 0.1 sec",
    "# per 100 SCAN commands (not usually needed).",
    "",
)
_STAT_HEADER = (
    "------- data ------ --------------------- load -------------------- - child -",
    "keys       mem      clients blocked requests            connections          ",
)
_STAT_ROWS_PER_HEADER = 20
_ACTIVITIES = {"rdb_bgsave_in_progress": "SAVE", "aof_rewrite_in_progress": "AOF", "loading": "LOAD"}


@dataclass(slots=True)
class _Tally:
    """The keys of one type."""

    unit: str
    keys: int = 0
    size: int = 0
    biggest: str = ""
    biggest_size: int = 0


def find_big_keys(
    clients: Sequence[BlockingClient], options: Command, *, by_memory: bool, pause: float
) -> Iterator[str]:
    """Yield the lines of the report. `options` are those of SCAN."""
    yield from _INTRODUCTION
    total = max(sum(client.call("DBSIZE").integer for client in clients), 1)
    units = {kind: "bytes" if by_memory else unit for kind, (_, unit) in _SIZES.items()}
    tallies = {kind: _Tally(unit) for kind, unit in units.items() if kind != "array"}  # few servers have them
    sampled = 0
    name_bytes = 0
    steps = ((client, keys) for client in clients for keys in client.scan(*options))
    for number, (client, keys) in enumerate(steps, 1):
        progress = f"[{100 * sampled / total:05.2f}%]"
        for key, kind, size in _measure(client, keys, by_memory=by_memory):
            tally = tallies.setdefault(kind, _Tally("bytes" if by_memory else units.get(kind, "?")))
            tally.keys = tally.keys + 1
            tally.size = tally.size + size
            sampled = sampled + 1
            name_bytes = name_bytes + len(key)
            if size > tally.biggest_size:
                tally.biggest = quote(key).decode()
                tally.biggest_size = size
                yield f"{progress} Biggest {kind:<6} found so far {tally.biggest} with {size} {tally.unit}"
        time.sleep(0 if number % _SCANS_PER_PAUSE else pause)
    yield from ("", "-------- summary -------", "", f"Sampled {sampled} keys in the keyspace!")
    yield from (f"Total key length in bytes is {name_bytes} (avg len {name_bytes / max(sampled, 1):.2f})", "")
    for kind, tally in tallies.items():
        if tally.biggest:
            yield f"Biggest {kind:>6} found {tally.biggest} has {tally.biggest_size} {tally.unit}"
    yield ""
    for kind, tally in tallies.items():
        share = 100 * tally.keys / max(sampled, 1)
        average = tally.size / max(tally.keys, 1)
        amounts = f"{tally.keys} {kind}s with {tally.size} {tally.unit}"
        yield f"{amounts} ({share:05.2f}% of keys, avg size {average:.2f})"


def _measure(
    client: BlockingClient, keys: Sequence[bytes], *, by_memory: bool
) -> list[tuple[bytes, str, int]]:
    """Return each key with its type and size. Only MEMORY USAGE gives a size for the types of modules."""
    client.send(*(("TYPE", key) for key in keys))
    kinds = {key: escape(client.receive().checked().text) for key in keys}
    commands: dict[bytes, Command] = {
        key: ("MEMORY", "USAGE", key) if by_memory else (_SIZES[kind][0], key)
        for key, kind in kinds.items()
        if by_memory or kind in _SIZES
    }
    client.send(*commands.values())
    replies = {key: client.receive() for key in commands}
    sizes = {
        key: reply.checked().integer
        for key, reply in replies.items()
        if reply.kind != "_" and not reply.data.startswith(b"WRONGTYPE")  # deleted or replaced meanwhile
    }
    return [(key, kind, sizes.get(key, 0)) for key, kind in kinds.items() if kind != "none"]


def watch_statistics(clients: Sequence[BlockingClient], interval: float) -> Iterator[str]:
    """Yield a row every `interval` seconds, for ever."""
    earlier = None
    for row in itertools.count():
        sums: Counter[str] = Counter()
        for client in clients:
            info = parse_info(client.call("INFO").text)
            sums.update(
                {name: int(text) for name, text in info.items() if text.isdecimal() and len(text) < 20}
            )
            sums["keys"] += sum(keys_by_database(info).values())
        if row % _STAT_ROWS_PER_HEADER == 0:
            yield from _STAT_HEADER
        commands = sums["total_commands_processed"]
        requests = f"{commands} (+{0 if earlier is None else commands - earlier})"
        yield (
            f"{sums['keys']:<10} {_size(sums['used_memory']):<8} {sums['connected_clients']:<7} "
            f"{sums['blocked_clients']:<7} {requests:<19} {sums['total_connections_received']:<12}"
            + "+".join(label for name, label in _ACTIVITIES.items() if sums[name])
        )
        earlier = commands
        time.sleep(interval)


def _size(size: int) -> str:
    for unit, length in (("G", 2**30), ("M", 2**20), ("K", 2**10)):
        if size >= length:
            return f"{size / length:.2f}{unit}"
    return f"{size}B"
