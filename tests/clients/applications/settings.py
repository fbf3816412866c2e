"""What the Python applications share. They get the URL of a plain port, or else Sentinels."""

import itertools
import os
import select
import sys

import redis

ROLE = sys.argv[1]
LIBRARY, URL = os.environ["LIBRARY"], os.environ.get("URL")
SENTINELS = [("127.0.0.1", int(port)) for port in os.environ.get("SENTINEL_PORTS", "").split()]
PASSWORD, DATABASE = os.environ["PASSWORD"], int(os.environ["DATABASE"])
LOST_CONNECTION = (redis.ConnectionError, redis.TimeoutError)


def report(event, number):
    os.write(1, f"{event} {number}\n".encode())


def pause():
    """The input "." ends the pause, and "h" extends it until then. Returns False at the end of the input."""
    readable, _, _ = select.select([0], [], [], float(os.environ["PAUSE_SECONDS"]))
    if not readable:
        return True
    while (order := os.read(0, 1)) == b"h":
        pass
    return bool(order)


def produce(enqueue, errors=LOST_CONNECTION, burst=1):
    """Go on after `errors` and NOREPLICAS. Any other error would also surprise an application on Redis."""
    for number in itertools.count(1):
        if number % burst == 0 and not pause():
            return
        try:
            enqueue(number)
        except Exception as error:
            if not (isinstance(error, errors) or "NOREPLICAS" in str(error)):
                raise
            report("failed", f"{type(error).__name__}: {error}")
        else:
            report("queued", number)
