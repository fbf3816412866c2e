"""What the Python applications share."""

import itertools
import os
import select
import sys

import redis

ROLE = sys.argv[1]
SENTINELS = [("127.0.0.1", int(port)) for port in os.environ["SENTINEL_PORTS"].split(",")]
PASSWORD, DATABASE = os.environ["PASSWORD"], int(os.environ["DATABASE"])


def report(event, number):
    os.write(1, f"{event} {number}\n".encode())


def produce(enqueue, errors, burst=1):
    """Go on after `errors` and NOREPLICAS. Any other error would also surprise an application on Redis."""
    for number in itertools.count(1):
        if number % burst == 0 and select.select([sys.stdin], [], [], float(os.environ["PAUSE_SECONDS"]))[0]:
            return
        try:
            enqueue(number)
        except errors:
            continue
        except redis.ResponseError as error:
            if "NOREPLICAS" in str(error):
                continue
            raise
        report("queued", number)
