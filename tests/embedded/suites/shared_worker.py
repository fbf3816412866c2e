"""Tests that share a worker thread, which ends at its first connection error."""

import queue
import threading

import pytest
import redis


@pytest.fixture(scope="session")
def run_job(shoal_server):
    jobs = queue.Queue()
    results = queue.Queue()

    def work():
        try:
            with redis.from_url(shoal_server.url) as client:
                for job in iter(jobs.get, None):
                    results.put(client.set(job, "done"))
        finally:
            results.put(False)

    def run(job):
        assert worker.is_alive()
        jobs.put(job)
        is_done = results.get()
        if not is_done:
            worker.join()
        return is_done

    worker = threading.Thread(target=work)
    worker.start()
    yield run
    jobs.put(None)
    worker.join()


@pytest.mark.shoal_explore
def test_explored(run_job, shoal_redis):
    assert run_job("first")


def test_later(run_job, shoal_redis):
    assert run_job("second")
    assert shoal_redis.get("second") == b"done"
