import time

from huey import RedisHuey
from settings import ROLE, URL, produce, report

BURST = 40
QUIET_SECONDS = 5

huey = RedisHuey("jobs", url=URL)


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
