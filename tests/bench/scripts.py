"""`python -m tests.bench.scripts`: the cost of a script that calls GET and SET, and of the plain commands.

Shoal and redis-server alternate. The target applies to the CPU time per EVALSHA.
"""

from __future__ import annotations

import argparse
import sys
from hashlib import sha1
from statistics import median

from tests.bench.load import Case, run
from tests.bench.servers import REDIS, SHOAL, started

SCRIPT = """
local old = redis.call('GET', KEYS[1])
redis.call('SET', KEYS[1], ARGV[1])
return old
"""
LOOPING_SCRIPT = """
local old
for i, key in ipairs(KEYS) do
    old = redis.call('GET', key)
    redis.call('SET', key, ARGV[i])
end
return old
"""
"""The same calls in a loop. A script that may run long must be suspendable, which costs extra."""

TARGET = 4.0
"""The maximum CPU time per EVALSHA without pipelining, as a multiple of Redis's."""

CHECKED = ("EVALSHA", "EVALSHA of a loop")


def main() -> int:
    """Print the table; exit status 1 if the target is missed."""
    parser = argparse.ArgumentParser(prog="python -m tests.bench.scripts")
    parser.add_argument("--requests", type=int, default=50_000, help="requests per figure")
    parser.add_argument("--rounds", type=int, default=3, help="rounds per result")
    options = parser.parse_args()
    digest, looping_digest = (sha1(script.encode()).hexdigest() for script in (SCRIPT, LOOPING_SCRIPT))
    loads = {
        "EVAL": ("EVAL", SCRIPT, "1", "key", "value"),
        "EVAL of a loop": ("EVAL", LOOPING_SCRIPT, "1", "key", "value"),
        "EVALSHA": ("EVALSHA", digest, "1", "key", "value"),
        "EVALSHA of a loop": ("EVALSHA", looping_digest, "1", "key", "value"),
        "GET": ("GET", "key"),
        "SET": ("SET", "key", "value"),
    }
    ratios = {}
    print("| command | in flight | Shoal CPU µs | Redis CPU µs | ratio |\n|---|---|---|---|---|")
    with started(SHOAL) as ours, started(REDIS) as theirs:
        for command, arguments in loads.items():
            for in_flight in (1, 16):
                case = Case(command, in_flight, options.requests, arguments=arguments)
                taken = [(run(case, *ours), run(case, *theirs)) for _ in range(options.rounds)]
                mine, real = (
                    median(result.cpu_us for result in results) for results in zip(*taken, strict=True)
                )
                ratios[command, in_flight] = mine / real
                print(
                    f"| {command} | {in_flight} | {mine:.2f} | {real:.2f} | {mine / real:.2f} |", flush=True
                )
    missed = [command for command in CHECKED if ratios[command, 1] > TARGET]
    for command in missed:
        print(f"missed: {command} at 1 in flight, target {TARGET}x")
    return int(bool(missed))


if __name__ == "__main__":
    sys.exit(main())
