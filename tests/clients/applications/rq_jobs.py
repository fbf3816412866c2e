import rq
from rq.cli.helpers import get_redis_from_config
from settings import DATABASE, PASSWORD, ROLE, SENTINELS, URL, produce, report

SENTINEL = {
    "INSTANCES": SENTINELS,
    "MASTER_NAME": "mymaster",
    "DB": DATABASE,
    "PASSWORD": PASSWORD,
    "SENTINEL_KWARGS": {"password": PASSWORD},
}
connection = get_redis_from_config({"REDIS_URL": URL} if URL else {"SENTINEL": SENTINEL})
queue = rq.Queue(connection=connection)

if ROLE == "produce":
    produce(lambda number: queue.enqueue(report, "done", number, job_id=str(number)))
elif ROLE == "work":
    rq.SimpleWorker([queue], connection=connection).work(logging_level="ERROR")
else:  # rq keeps a job that was interrupted, and later lists it as failed
    for key in connection.scan_iter("rq:job:*", count=1000):
        report("done", key.decode().removeprefix("rq:job:"))
    report("finished", 0)
