"""The applications of `libraries.py`. Each takes a URL and the number of jobs of each round.

It yields when a round is done. The libraries keep their default settings.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterable, Iterator

ORDER = {"customer": "c-1042", "items": [{"sku": f"sku-{number}", "price": 9.99} for number in range(4)]}


def use_rq(url: str, rounds: Iterable[int]) -> Iterator[None]:
    import redis
    import rq

    class Worker(rq.SimpleWorker):
        def unsubscribe(self) -> None:
            """rq would also join its listener, which may just have begun a wait of 60 s."""
            self.pubsub.unsubscribe()

    client = redis.Redis.from_url(url)
    queue = rq.Queue(connection=client)
    for count in rounds:
        jobs = [queue.enqueue(len, ORDER) for _ in range(count)]
        Worker([queue], connection=client).work(burst=True, logging_level="CRITICAL")
        assert all(job.return_value(refresh=True) == len(ORDER) for job in jobs)
        yield


def use_celery(url: str, rounds: Iterable[int]) -> Iterator[None]:
    import celery
    from celery.contrib.testing.worker import start_worker

    app = celery.Celery("orders", broker=url, backend=url)

    @app.task
    def measure(order):
        return len(order)

    with start_worker(app, pool="solo", perform_ping_check=False):
        for count in rounds:
            results = [measure.delay(ORDER) for _ in range(count)]
            assert all(result.get(timeout=60) == len(ORDER) for result in results)
            yield


def use_bullmq(url: str, rounds: Iterable[int]) -> Iterator[None]:
    from bullmq import Queue, Worker

    async def measure(job, token):
        return len(job.data)

    async def start():
        options = {"connection": url}
        return Queue("orders", options), Worker("orders", measure, options), asyncio.Queue()

    async def run(count):
        for number in range(count):
            options = {"attempts": 3, "removeOnComplete": 100} | ({} if number % 4 else {"priority": 5})
            await queue.add("order", ORDER, options)
        for _ in range(count):
            assert await asyncio.wait_for(results.get(), 60) == len(ORDER)

    with asyncio.Runner() as runner:
        queue, worker, results = runner.run(start())
        worker.on("completed", lambda job, result: results.put_nowait(result))
        for count in rounds:
            yield runner.run(run(count))
        runner.run(worker.close(True))
        runner.run(queue.close())


def use_django(url: str, rounds: Iterable[int]) -> Iterator[None]:
    """Each job is a request with a session, a rate limit, and cached parts of a page."""
    from django.conf import settings
    from django.contrib.sessions.backends.cache import SessionStore
    from django.core.cache import cache

    backend = {
        "BACKEND": "django.core.cache.backends.redis.RedisCache",
        "LOCATION": url,
    }
    settings.configure(CACHES={"default": backend}, SECRET_KEY="benchmark")
    for count in rounds:
        for number in range(count):
            session = SessionStore()
            session["order"] = ORDER
            session.save()
            assert SessionStore(session.session_key)["order"] == ORDER
            if not cache.add(f"requests:{number % 20}", 1, 86_400):  # must not expire before `incr`
                cache.incr(f"requests:{number % 20}")
            names = [f"part:{(number + part) % 100}" for part in range(5)]
            cache.set_many(dict.fromkeys(names - cache.get_many(names).keys(), "<p>" * 500), 1)
            cache.touch(names[0], 1)
            cache.delete(names[1])
        yield


USERS = {"rq": use_rq, "celery": use_celery, "bullmq": use_bullmq, "django": use_django}

if __name__ == "__main__":
    for _ in USERS[sys.argv[1]](sys.argv[2], map(int, sys.stdin)):
        print("done", file=sys.__stdout__, flush=True)
