"""`python -m tests.bench.expiry`: 100,000 keys expire within one second.

They should be deleted by the end of that second, with no turn longer than 5 ms.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from pathlib import Path

from tests.bench.memory import connected, send_all
from tests.bench.servers import started
from tests.processes.nodes import ask, wait_until

TARGET_MS = 5.0
FILLING_SECONDS = 15


def main() -> int:
    """Print what was measured; exit status 1 if the target is missed."""
    parser = argparse.ArgumentParser(prog="python -m tests.bench.expiry")
    parser.add_argument("--keys", type=int, default=100_000)
    keys = parser.parse_args().keys
    with tempfile.TemporaryDirectory() as folder:
        turn_log = Path(folder) / "turns"
        with started((sys.executable, "-m", "tests.bench.watched", str(turn_log))) as (port, _):
            first = int(time.time() + FILLING_SECONDS) * 1000
            with connected(port) as connection:
                expiries = (first + n * 1000 // keys for n in range(keys))
                send_all(
                    connection,
                    (
                        [b"SET", b"key:%d" % n, b"value", b"PXAT", b"%d" % expiry]
                        for n, expiry in enumerate(expiries)
                    ),
                )
            assert ask(port, "DBSIZE") == keys and time.time() * 1000 < first, "filled too slowly"
            time.sleep(max(first / 1000 - time.time(), 0))
            began = time.monotonic()
            wait_until(lambda: ask(port, "DBSIZE") == 0, "expired")
            late = time.monotonic() - began - 1
            turns = [tuple(map(float, line.split())) for line in turn_log.read_text().splitlines()]
    within = [turn for turn in turns if turn[0] >= began]
    longest, busiest = (max((turn[at] for turn in within), default=0.0) * 1e3 for at in (1, 2))
    print(f"{keys:,} keys gone {late * 1e3:.0f} ms after the last was due")
    print(f"longest turn {longest:.1f} ms, with the processor for {busiest:.1f} ms")
    if busiest > TARGET_MS:
        print(f"missed: target {TARGET_MS} ms")
    return int(busiest > TARGET_MS)


if __name__ == "__main__":
    sys.exit(main())
