import json

import celery
import kombu.exceptions
import redis
from settings import DATABASE, PASSWORD, ROLE, SENTINELS, produce, report

URL = ";".join(f"sentinel://:{PASSWORD}@{host}:{port}/{DATABASE}" for host, port in SENTINELS)
OPTIONS = {"master_name": "mymaster", "sentinel_kwargs": {"password": PASSWORD}}
ERRORS = (kombu.exceptions.OperationalError, redis.ConnectionError)
RESULT_SECONDS = 5

app = celery.Celery(broker=URL, backend=URL)
app.conf.update(broker_transport_options=OPTIONS, result_backend_transport_options=OPTIONS)


@app.task(name="job")
def job(number):
    report("done", number)
    return number


def enqueue(number):
    wants_result = number % 10 == 0
    queue_name = "later" if number % 2 else "now"
    result = job.apply_async([number], queue=queue_name, ignore_result=not wants_result)
    if wants_result:
        try:
            report("result", result.get(RESULT_SECONDS))
        except (celery.exceptions.TimeoutError, *ERRORS):
            return


if ROLE == "produce":
    produce(enqueue, ERRORS)
elif ROLE == "work":
    app.worker_main(["worker", "--pool=solo", "--without-mingle", "-Q", "now"])
else:
    stored = app.backend.client
    # Celery delivers the unacknowledged ones again after its visibility timeout.
    messages = [json.loads(entry)[0] for entry in stored.hvals("unacked")]
    for message in [*messages, *map(json.loads, stored.lrange("later", 0, -1))]:
        report("done", message["headers"]["argsrepr"].strip("[](),"))
    report("finished", 0)
