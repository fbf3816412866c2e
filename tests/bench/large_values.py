"""`python -m tests.bench.large_values`: the pauses that structures with a million elements cause.

The slow log gives the longest command while each structure grows, and the duration of the first change to
it during a BGSAVE. Durations below 0.1 ms are shown as 0. INFO gives the longest turn while it is deleted.
"""

from __future__ import annotations

import argparse

from tests.bench.servers import SHOAL, connected, info, longest_turn_ms, send_all, started
from tests.processes.nodes import ask, wait_until

WRITES = {
    "keys under one hash tag": "SET {tag}:# value",
    "hash with field TTLs": "HSETEX key EX 100000 FIELDS 1 field:# value",
    "hash": "HSET key field:# value",
    "list": "RPUSH key element:#",
    "set": "SADD key member:#",
    "sorted set": "ZADD key # member:#",
    "stream": "XADD key * field value",
}
"""A command that adds element number `#`."""
SLOW_LOG = ("--slowlog-log-slower-than", "100", "--slowlog-max-len", "1000000")


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.large_values")
    parser.add_argument("--elements", type=int, default=1_000_000)
    elements = parser.parse_args().elements
    print("| structure | longest write ms | first change during BGSAVE ms | deleting ms |\n|---|---|---|---|")
    for name, write in WRITES.items():
        with started(SHOAL, *SLOW_LOG) as (port, _):
            growing = longest_ms(port, write, range(elements))
            ask(port, "BGSAVE")
            changing = longest_ms(port, write, range(elements, elements + 1))
            is_saving = "rdb_bgsave_in_progress:1" in ask(port, "INFO", "persistence")
            deleting = longest_turn_of_deleting(port)
        shown = f"{changing:.1f}" if is_saving else "the save ended too soon"
        print(f"| {name} | {growing:.1f} | {shown} | {deleting:.1f} |", flush=True)


def longest_turn_of_deleting(port: int) -> float:
    wait_until(lambda: info(port, "persistence")["rdb_bgsave_in_progress"] == "0", "saved")
    ask(port, "CONFIG", "RESETSTAT")
    ask(port, "UNLINK", "key")
    ask(port, "FLUSHALL", "ASYNC")
    wait_until(lambda: info(port, "memory")["lazyfree_pending_objects"] == "0", "freed")
    return longest_turn_ms(port)


def longest_ms(port: int, write: str, numbers: range) -> float:
    """Add these elements, and return the duration of the slowest write."""
    ask(port, "SLOWLOG", "RESET")
    with connected(port) as connection:
        send_all(connection, (write.replace("#", str(number)).encode().split() for number in numbers))
    entries = ask(port, "SLOWLOG", "GET", -1)
    return max((micros for _, _, micros, argv, *_ in entries if write.startswith(argv[0])), default=0) / 1000


if __name__ == "__main__":
    main()
