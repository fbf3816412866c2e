import os

from django.conf import settings
from django.core.cache import cache
from django_redis.exceptions import ConnectionInterrupted
from settings import DATABASE, LIBRARY, LOST_CONNECTION, PASSWORD, ROLE, SENTINELS, URL, produce, report

BACKENDS = {
    "Django": "django.core.cache.backends.redis.RedisCache",
    "django-redis": "django_redis.cache.RedisCache",
}
OPTIONS = {
    "CLIENT_CLASS": "django_redis.client.SentinelClient",
    "CONNECTION_FACTORY": "django_redis.pool.SentinelConnectionFactory",
    "SENTINELS": SENTINELS,
    "SENTINEL_KWARGS": {"password": PASSWORD},
    "PASSWORD": PASSWORD,
}
CACHE = {"LOCATION": URL} if URL else {"LOCATION": f"redis://mymaster/{DATABASE}", "OPTIONS": OPTIONS}
settings.configure(
    CACHES={"default": {**CACHE, "BACKEND": BACKENDS[LIBRARY], "KEY_PREFIX": LIBRARY, "TIMEOUT": None}}
)


def store_and_delete_pages(number):
    pages = {f"page:{number}:{part}": part for part in range(8)}
    cache.set_many(pages, timeout=3600)
    assert cache.get_many(pages) == pages
    if LIBRARY == "django-redis":
        cache.delete_pattern(f"page:{number}:*", itersize=1000)
    else:
        cache.delete_many(pages)
    assert cache.get_many(pages) == {}


def store(number):
    cache.set_many({f"job:{number}": number, "latest": number})
    if URL and number % 5 == 0:  # with Sentinel, a read goes to a replica and may be stale
        store_and_delete_pages(number)


if ROLE == "produce":
    produce(store, (*LOST_CONNECTION, ConnectionInterrupted))
else:
    for number in cache.get_many([f"job:{n}" for n in range(int(os.environ["LAST_JOB"]) + 1)]).values():
        report("done", number)
    report("finished", 0)
