import threading

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from settings import ROLE, URL, produce, report

broker = RedisBroker(url=URL)
dramatiq.set_broker(broker)


@dramatiq.actor
def job(number):
    report("done", number)


if ROLE == "produce":
    produce(job.send)
elif ROLE == "work":
    broker.emit_after("process_boot")
    dramatiq.Worker(broker, worker_threads=4).start()
    threading.Event().wait()
else:  # A job whose fetch was interrupted stays with its worker, and runs again once that has stopped.
    for data in broker.client.hvals("dramatiq:default.msgs"):
        report("done", *dramatiq.Message.decode(data).args)
    report("finished", 0)
