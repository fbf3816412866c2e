"""`python -m tests.bench.dashboard`: how fast the page loads, and how soon it names a hot key and slot."""

from __future__ import annotations

import argparse
import sys
import time
from statistics import median
from typing import TYPE_CHECKING

from shoal import Cluster
from shoal.cluster.slots import key_slot
from tests.observing.tools import PATIENT, chromium, dashboard, emulate, skewed_load
from tests.processes.nodes import wait_until

if TYPE_CHECKING:
    from selenium.webdriver import Chrome

LOAD_TARGET_MS = 300
HOT_TARGET_MS = 5000
_DRAWN = """
new PerformanceObserver((marks) => arguments[0](marks.getEntries()[0].startTime))
  .observe({type: "mark", buffered: true})
"""
_HOTTEST = "return ['keys', 'slots'].map((kind) => document.querySelector(`#hot-${kind} code`)?.textContent)"


def main() -> int:
    """Print the figures; exit status 1 if a median misses its target."""
    parser = argparse.ArgumentParser(prog="python -m tests.bench.dashboard", description=__doc__)
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--primaries", type=int, default=3)
    options = parser.parse_args()
    loads, detections = [], []
    with (
        Cluster(primaries=options.primaries, config=PATIENT) as cluster,
        dashboard(cluster.url) as url,
        chromium() as browser,
    ):
        emulate(browser, 1280)
        browser.get(url)  # the browser's own startup does not count
        for run in range(options.runs):
            with skewed_load(cluster, f"hot:{run}"):
                detections.append(detection_ms(browser, f"hot:{run}"))
                browser.get(url)
                loads.append(browser.execute_async_script(_DRAWN))
    print("| Milliseconds until | median | slowest |\n|---|--:|--:|")
    for title, figures in {
        "the page is drawn, with data": loads,
        "a new hot key and slot lead": detections,
    }.items():
        print(f"| {title} | {median(figures):.0f} | {max(figures):.0f} |")
    return int(median(loads) > LOAD_TARGET_MS or median(detections) > HOT_TARGET_MS)


def detection_ms(browser: Chrome, key: str) -> float:
    started, expected = time.monotonic(), [key, str(key_slot(key.encode()))]
    wait_until(lambda: browser.execute_script(_HOTTEST) == expected, "the key and its slot lead")
    return 1000 * (time.monotonic() - started)


if __name__ == "__main__":
    sys.exit(main())
