"""Five small programs with redis-py's default retries, and versions of four that are safe."""

from contextlib import suppress

import huey.storage
import rq
from redis.exceptions import LockNotOwnedError

ONCE = "if redis.call('SET', KEYS[2], 1, 'NX') then redis.call(ARGV[1], KEYS[1], ARGV[2]) end"


def test_cache(shoal_redis):
    shoal_redis.set("k", 1)
    assert shoal_redis.get("k") == b"1"


def test_charge(shoal_redis):
    shoal_redis.set("credit", 100)
    shoal_redis.decrby("credit", 10)
    assert shoal_redis.get("credit") == b"90", "charged twice"


def test_lock(shoal_redis):
    lock = shoal_redis.lock("l", timeout=60)
    assert lock.acquire(blocking=False), "locked out by its own lock"
    lock.release()


def test_rq(shoal_redis):
    queue = rq.Queue(connection=shoal_redis)
    queue.enqueue("os.getpid")
    assert queue.count == 1, "queued twice"


def test_huey(shoal_redis):
    storage = huey.storage.RedisStorage("q", blocking=False, connection_pool=shoal_redis.connection_pool)
    storage.enqueue(b"job")
    assert storage.dequeue() == b"job", "the job is lost"
    assert not storage.queue_size(), "queued twice"


def test_safe_charge(shoal_redis):
    shoal_redis.set("credit", 100)
    shoal_redis.register_script(ONCE)(["credit", "request:1"], ["DECRBY", 10])
    assert shoal_redis.get("credit") == b"90"


def test_safe_lock(shoal_redis):
    lock = shoal_redis.lock("l", timeout=60)
    assert lock.acquire(blocking=False, token="mine") or shoal_redis.get("l") == b"mine"
    with suppress(LockNotOwnedError):
        lock.do_release("mine")
    assert not lock.locked()


def test_safe_rq(shoal_redis):
    queue = rq.Queue(connection=shoal_redis)
    with shoal_redis.pipeline() as transaction:
        transaction.multi()
        queue.remove("once", pipeline=transaction)
        queue.enqueue("os.getpid", job_id="once", pipeline=transaction)
        transaction.execute()
    assert queue.count == 1


def test_safe_queue(shoal_redis):
    shoal_redis.eval(ONCE, 2, "q", "request:1", "LPUSH", "job")
    shoal_redis.lmove("q", "taken")
    assert shoal_redis.lrange("taken", 0, -1) == [b"job"]
    assert not shoal_redis.llen("q")
