import time

import celery
import kombu.exceptions
from settings import DATABASE, LOST_CONNECTION, PASSWORD, ROLE, SENTINELS, URL, produce, report

LOCATION = URL or ";".join(f"sentinel://:{PASSWORD}@{host}:{port}/{DATABASE}" for host, port in SENTINELS)
OPTIONS = {} if URL else {"master_name": "mymaster", "sentinel_kwargs": {"password": PASSWORD}}
ERRORS = (kombu.exceptions.OperationalError, *LOST_CONNECTION)
RESULT_SECONDS = QUIET_SECONDS = 5
BURST = 40
# By default, Celery needs an hour to deliver a job again that a worker had recorded before it reconnected.
REDELIVERY = {"visibility_timeout": 10, "unacked_restore_interval": 1, "unacked_restore_throttle": 1}

app = celery.Celery(broker=LOCATION, backend=LOCATION)
app.conf.update(broker_transport_options=OPTIONS | REDELIVERY, result_backend_transport_options=OPTIONS)


@app.task(name="job")
def job(number):
    report("done", number)
    return number


def enqueue(number):
    wants_result = number % BURST == 0
    result = job.apply_async([number], ignore_result=not wants_result)
    if wants_result:
        try:
            report("result", result.get(RESULT_SECONDS))
        except (celery.exceptions.TimeoutError, *ERRORS) as error:
            report("failed", f"{type(error).__name__} while it waited for a result")


if ROLE == "produce":
    produce(enqueue, ERRORS, BURST)
elif ROLE == "work":
    app.worker_main(["worker", "--pool=solo", "--without-mingle", "--without-gossip"])
else:
    stored, quiet_since = app.backend.client, time.monotonic()
    while time.monotonic() - quiet_since < QUIET_SECONDS:
        if stored.exists("celery", "unacked"):
            quiet_since = time.monotonic()
        time.sleep(0.1)
    report("finished", 0)
