import asyncio

import arq
import redis
from arq.connections import RedisSettings
from settings import LOST_CONNECTION, ROLE, URL, produce, report

SETTINGS = RedisSettings.from_dsn(URL)
SETTINGS.conn_timeout = 60  # the default of one second is too short for a busy machine


async def job(context, number):
    report("done", number)


if ROLE == "work":
    arq.Worker([job], redis_settings=SETTINGS).run()
else:
    run = asyncio.Runner().run
    pool = run(arq.create_pool(SETTINGS))
    if ROLE == "produce":
        # redis-py reports a connection that is lost after WATCH as a WatchError, and arq returns None then.
        def enqueue(number):
            if run(pool.enqueue_job("job", number, _job_id=str(number))) is None:
                raise redis.WatchError("enqueue_job has returned None")

        produce(enqueue, (*LOST_CONNECTION, redis.WatchError))
    else:  # A job that was interrupted stays in the queue, and runs again after its timeout.
        for number in run(pool.zrange("arq:queue", 0, -1)):
            report("done", number.decode())
        report("finished", 0)
