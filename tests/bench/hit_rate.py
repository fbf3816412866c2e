"""`python -m tests.bench.hit_rate`: the hit rate of a full cache under a Zipf trace.

The client reads keys, and writes those that it misses. All servers have the same `maxmemory`, and get the
same trace in lockstep. The trace is spread over `--seconds`, because Redis's LRU clock counts whole seconds:
in a fast run it could not tell the keys apart. The first half of the trace is not counted.
"""

from __future__ import annotations

import socket
import sys
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from itertools import accumulate
from random import Random

import hiredis

from tests.bench.report import Table, argument_parser, exit_status, parse_options
from tests.bench.servers import (
    all_started,
    connected,
    fill_until_eviction,
    read_reply,
    send_all,
)

POLICIES = ("allkeys-lru", "allkeys-lfu")
KEY_BYTES = 70
"""About what a key takes besides its value."""
DATA_PER_LIMIT = 4
"""All keys of the trace together would need this many times `maxmemory`."""
REQUESTS_PER_KEY = 3
KEYS_PER_READ = 100


def main() -> int:
    parser = argument_parser(__doc__)
    parser.add_argument("--policies", nargs="+", choices=POLICIES, default=POLICIES)
    parser.add_argument("--value-bytes", type=int, nargs="+", default=[30, 1024])
    parser.add_argument("--megabytes", type=int, default=16, help="maxmemory")
    parser.add_argument("--exponent", type=float, default=0.9, help="of the Zipf distribution")
    parser.add_argument("--seconds", type=float, default=30, help="the minimum duration of each trace")
    options = parse_options(parser)
    title = f"Hit rate in %, {options.megabytes} MB"
    table = Table(title, options.servers)
    for size in options.value_bytes:
        value = b"v" * size
        trace = zipf_trace(DATA_PER_LIMIT * (options.megabytes << 20) // (size + KEY_BYTES), options.exponent)
        for policy in options.policies:
            directives = ("--maxmemory", f"{options.megabytes}mb", "--maxmemory-policy", policy)
            with all_started(options.servers, *directives) as servers, ExitStack() as stack:
                for server in servers.values():
                    fill_until_eviction(server.port, value)
                clients = {name: stack.enter_context(connected(each.port)) for name, each in servers.items()}
                rates = hit_rates(clients, trace, value, options.seconds)
            table.add(f"{policy}, values of {size:,} bytes", rates, at_least=1)
    return exit_status(table)


def zipf_trace(key_count: int, exponent: float) -> list[bytes]:
    """Keys as long as those of the fill, but different from them."""
    keys = [b"hot:%012d" % rank for rank in range(key_count)]
    weights = list(accumulate((rank + 1) ** -exponent for rank in range(key_count)))
    return Random(0).choices(keys, cum_weights=weights, k=key_count * REQUESTS_PER_KEY)


def hit_rates(
    clients: Mapping[str, socket.socket], trace: Sequence[bytes], value: bytes, seconds: float
) -> dict[str, float]:
    hits: Counter[str] = Counter()
    counted, began = 0, time.monotonic()
    for first in range(0, len(trace), KEYS_PER_READ):
        time.sleep(max(began + seconds * first / len(trace) - time.monotonic(), 0))
        keys = trace[first : first + KEYS_PER_READ]
        found = {name: read_through(client, keys, value) for name, client in clients.items()}
        if first >= len(trace) // 2:
            hits.update(found)
            counted += len(keys)
    return {name: 100 * hits[name] / counted for name in clients}


def read_through(client: socket.socket, keys: Sequence[bytes], value: bytes) -> int:
    """Read the keys and write the missing ones. Returns the number of hits."""
    client.sendall(hiredis.pack_command((b"MGET", *keys)))
    values = read_reply(client, hiredis.Reader())
    missing = [key for key, found in zip(keys, values, strict=True) if found is None]
    send_all(client, ((b"SET", key, value) for key in missing))
    return len(keys) - len(missing)


if __name__ == "__main__":
    sys.exit(main())
