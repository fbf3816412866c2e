"""`python -m tests.observing.picture`: take the screenshot of the manual, after a failover under load."""

from __future__ import annotations

import argparse
import threading
import time
from base64 import b64decode
from contextlib import suppress
from pathlib import Path
from random import Random

from redis import RedisError
from redis.exceptions import RedisClusterException

from shoal import Cluster
from tests.observing.tools import chromium, dashboard, emulate

WIDTH = 1280
SECONDS_BEFORE, SECONDS_AFTER = 45, 20
_BOTTOM = "return document.getElementById('history').getBoundingClientRect().bottom"


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.observing.picture", description=__doc__)
    parser.add_argument("path", nargs="?", type=Path, default=Path("docs/dashboard.png"))
    path, done = parser.parse_args().path, threading.Event()
    with (
        Cluster(config={"maxmemory": "12mb", "maxmemory-policy": "allkeys-lru"}) as cluster,
        dashboard(cluster.url, "--title", "cache") as url,
        chromium() as browser,
    ):
        load = threading.Thread(target=use_as_cache, args=(cluster, done))
        load.start()
        try:
            time.sleep(SECONDS_BEFORE)
            cluster.kill(cluster.primaries[1])
            time.sleep(SECONDS_AFTER)
            emulate(browser, WIDTH)
            browser.get(url)
            time.sleep(1)
            clip = {
                "x": 0,
                "y": 0,
                "width": WIDTH,
                "height": browser.execute_script(_BOTTOM) + 12,
                "scale": 1,
            }
            shot = browser.execute_cdp_cmd(
                "Page.captureScreenshot", {"clip": clip, "captureBeyondViewport": True}
            )
        finally:
            done.set()
            load.join()
    path.write_bytes(b64decode(shot["data"]))


def use_as_cache(cluster: Cluster, done: threading.Event) -> None:
    """Read keys of which a few are popular, and write those that are missing."""
    rng = Random(1)
    with cluster.client() as client:
        while not done.wait(0.05):
            keys = [f"product:{int(200_000 ** rng.random())}" for _ in range(300)]
            with suppress(RedisError, RedisClusterException):  # during the failover
                batch = client.pipeline()
                for key in keys:
                    batch.get(key)
                missing = [key for key, value in zip(keys, batch.execute(), strict=True) if value is None]
                for key in missing:
                    batch.set(key, "x" * 1000, ex=60)
                batch.execute()


if __name__ == "__main__":
    main()
