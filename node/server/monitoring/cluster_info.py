"""Makes the INFO of a cluster from that of its nodes.

The proxy gives it to clients without cluster support, which take the cluster for one server.
Numbers are added up unless they are named here. Only primaries count, because a replica repeats their keys
and writes. But any node has clients.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import lru_cache

SUMMED = (
    *("clients", "memory", "persistence", "stats", "cpu", "commandstats", "errorstats", "latencystats"),
    *("keyspace", "keysizes"),
)
"""The other sections describe the primary of the client's database."""
OF_ALL_NODES = ("clients", "stats", "errorstats")
"""The sections in which a node without slots has a part."""
INCOMPLETE = "# Incomplete"

_STATS_OF_CLIENTS = re.compile(r"connections|^acl_|^evicted_clients|^total_error_replies")
_LARGEST = re.compile(
    r"_max(_|$)|ratio$|_perc$|_time_sec$|_in_progress$|_scheduled$|_running$|^(async_)?loading|^number_of_"
    r"|^latest_|^latency_|^total_system_memory$|^aof_pending_rewrite$|_consecutive_"
)
_SMALLEST = ("rdb_last_save_time", "aof_enabled")
_PERCENTAGES = {
    "used_memory_peak_perc": ("used_memory", "used_memory_peak"),
    "used_memory_dataset_perc": ("used_memory_dataset", "used_memory"),
}


def needs_all_nodes(wanted: Sequence[str]) -> bool:
    """Whether INFO with these arguments includes a section that is summed over the nodes."""
    return not wanted or any(word.lower() in (*SUMMED, "default", "all", "everything") for word in wanted)


def incomplete_section(nodes: int, slots: int) -> str:
    """Return the section that says how many nodes, and how many slots, the figures leave out."""
    return f"{INCOMPLETE}\r\nmissing_nodes:{nodes}\r\nmissing_slots:{slots}\r\n"


def sections_of(text: str) -> dict[str, str]:
    """Split INFO into its sections, by title. Each has its title, and ends with a line break."""
    parts = filter(None, text.removesuffix("\r\n").split("\r\n\r\n"))
    return {part.partition("\r\n")[0]: part + "\r\n" for part in parts}


def totals(texts: Iterable[tuple[str, bool]]) -> dict[str, str]:
    """The summed sections by title, given each node's text and whether it has slots."""
    sections: dict[str, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    for text, has_slots in texts:
        for title, section in sections_of(text).items():
            if title[2:].lower() in (SUMMED if has_slots else OF_ALL_NODES):
                fields = sections[title]
                counts_all = has_slots or title != "# Stats"
                for line in section.split("\r\n")[1:-1]:
                    name, _, value = line.partition(":")
                    if counts_all or _STATS_OF_CLIENTS.search(name):
                        fields[name].append(value)
    return {title: _section(title, fields) for title, fields in sections.items()}


def _section(title: str, fields: dict[str, list[str]]) -> str:
    """Merge the nodes' values of each field into one section.

    Sizes for humans and percentages are recomputed.
    """
    merged: dict[str, str] = {}
    for name in sorted(fields, key=lambda name: int(name[2:])) if title == "# Keyspace" else fields:
        if fields[name].count("0") == len(fields[name]):  # most are
            merged[name] = "0"
        elif "=" in fields[name][0]:
            merged[name] = _record(name, fields[name])
        elif name.endswith("_human"):
            merged[name] = human_bytes(int(merged[name.removesuffix("_human")]))
        elif name in _PERCENTAGES:
            part, whole = (int(merged[each]) for each in _PERCENTAGES[name])
            merged[name] = f"{part * 100 / max(whole, 1):.2f}%"
        else:
            merged[name] = _value(name, fields[name])
    return "".join([f"{title}\r\n", *[f"{name}:{value}\r\n" for name, value in merged.items()]])


def _value(name: str, values: list[str]) -> str:
    """Merge the nodes' values of one field: the largest, the smallest or, by default, their sum.

    Of values that are no numbers, `err` wins, and otherwise the first. One node without `maxmemory` means
    that the cluster has none.
    """
    first = values[0]
    if not first[-1:].isdigit():
        return "err" if "err" in values else first
    if _is_largest(name):
        return max(values, key=float)
    if name in _SMALLEST or (name == "maxmemory" and "0" in values):
        return min(values, key=float)
    if decimals := first.partition(".")[2]:
        return f"{sum(map(float, values)):.{len(decimals)}f}"
    return str(sum(map(int, values)))


@lru_cache(maxsize=1024)
def _is_largest(name: str) -> bool:
    return not name.startswith(("cmdstat_", "errorstat_")) and _LARGEST.search(name) is not None


def _record(name: str, values: list[str]) -> str:
    """Merge values such as `keys=3,expires=1,avg_ttl=500` item by item. Averages are weighted."""
    columns: dict[str, list[str]] = defaultdict(list)
    for item in ",".join(filter(None, values)).split(","):
        column, _, value = item.partition("=")
        columns[column].append(value)
    merged = {column: _value(name, some) for column, some in columns.items()}
    if "usec_per_call" in merged:
        merged["usec_per_call"] = f"{int(merged['usec']) / max(int(merged['calls']), 1):.2f}"
    if "avg_ttl" in merged:
        weighted = [int(a) * int(b) for a, b in zip(columns["avg_ttl"], columns["expires"], strict=True)]
        merged["avg_ttl"] = str(sum(weighted) // max(int(merged["expires"]), 1))
    return ",".join([f"{column}={value}" for column, value in merged.items()])


@lru_cache(maxsize=32)  # most sizes are the same at each call
def human_bytes(size: int) -> str:
    """Format a size: `512B`, `1.50K`, `12.34M`."""
    if size < 1024:
        return f"{size}B"
    scaled = size / 1024
    for unit in "KMGT":
        if scaled < 1024:
            return f"{scaled:.2f}{unit}"
        scaled /= 1024
    return f"{scaled:.2f}P"
