import time

from huey import RedisHuey
from settings import ROLE, URL, produce, report

BURST = 40
QUIET_SECONDS = 5

# A worker drops its job if a read times out, and redis-py's five seconds may not cover a failover.
huey = RedisHuey("jobs", url=f"{URL}?socket_timeout=60")


@huey.task()
def job(number):
    report("done", number)


if ROLE == "produce":
    produce(job, burst=BURST)
elif ROLE == "work":
    huey.create_consumer(workers=4).run()
else:
    while huey.pending_count():
        time.sleep(0.1)
    time.sleep(QUIET_SECONDS)
    report("finished", 0)
