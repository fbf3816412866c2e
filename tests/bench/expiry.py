"""`python -m tests.bench.expiry`: 100,000 keys expire within one second.

They should be deleted within 0.2 s after that second, with no turn longer than 5 ms.
"""

from __future__ import annotations

import argparse
import sys
import time

from tests.bench.servers import SHOAL, connected, longest_turn_ms, send_all, started
from tests.processes.nodes import ask, wait_until

TARGET_MS = 5.0
MAX_LATE_SECONDS = 0.2
"""An idle node looks for expired keys only ten times a second, and this program polls too."""
FILLING_SECONDS = 5


def main() -> int:
    """Print what was measured; exit status 1 if the target is missed."""
    parser = argparse.ArgumentParser(prog="python -m tests.bench.expiry")
    parser.add_argument("--keys", type=int, default=100_000)
    keys = parser.parse_args().keys
    with started(SHOAL) as (port, _), connected(port) as connection:
        first = int(time.time() + FILLING_SECONDS) * 1000
        expiries = (b"%d" % (first + n * 1000 // keys) for n in range(keys))
        send_all(
            connection, ([b"SET", b"key:%d" % n, b"value", b"PXAT", at] for n, at in enumerate(expiries))
        )
        assert ask(port, "DBSIZE") == keys and time.time() * 1000 < first, "filled too slowly"
        time.sleep(max(first / 1000 - time.time(), 0))
        ask(port, "CONFIG", "RESETSTAT")
        began = time.monotonic()
        wait_until(lambda: ask(port, "DBSIZE") == 0, "expired")
        late = time.monotonic() - began - 1
        longest = longest_turn_ms(port)
    print(f"{keys:,} keys gone {late * 1e3:.0f} ms after the last was due; longest turn {longest:.1f} ms")
    if longest > TARGET_MS:
        print(f"missed: target {TARGET_MS} ms")
    if late > MAX_LATE_SECONDS:
        print(f"missed: target {MAX_LATE_SECONDS} s after the last was due")
    return int(longest > TARGET_MS or late > MAX_LATE_SECONDS)


if __name__ == "__main__":
    sys.exit(main())
