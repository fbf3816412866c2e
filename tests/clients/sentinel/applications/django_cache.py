import os

import redis
from django.conf import settings
from django.core.cache import cache
from django_redis.exceptions import ConnectionInterrupted
from settings import DATABASE, PASSWORD, ROLE, SENTINELS, produce, report

OPTIONS = {
    "CLIENT_CLASS": "django_redis.client.SentinelClient",
    "CONNECTION_FACTORY": "django_redis.pool.SentinelConnectionFactory",
    "SENTINELS": SENTINELS,
    "SENTINEL_KWARGS": {"password": PASSWORD},
    "PASSWORD": PASSWORD,
}
CACHE = {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": f"redis://mymaster/{DATABASE}"}
settings.configure(CACHES={"default": {**CACHE, "OPTIONS": OPTIONS, "TIMEOUT": None}})

if ROLE == "produce":
    errors = (redis.ConnectionError, ConnectionInterrupted)
    produce(lambda number: cache.set_many({f"job:{number}": number, "latest": number}), errors)
else:  # this reads from a replica
    for number in cache.get_many([f"job:{n}" for n in range(int(os.environ["LAST_JOB"]) + 1)]).values():
        report("done", number)
    report("finished", 0)
