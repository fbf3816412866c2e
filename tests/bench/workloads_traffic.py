"""The traffic of real applications, for `workloads.py`."""

from __future__ import annotations

import json
import struct
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import chain
from random import Random

Command = tuple[str | bytes | int | float, ...]
Step = Callable[[Random], list[Command]]

VALUE = b"v" * 200
PAGE = b"v" * 20_000
LARGE_VALUE = b"v" * 100_000
KEYS = 20_000
DOCUMENTS = 5000
PIPELINE = 16
EXPIRED_KEYS = "__keyevent@*__:expired"
UNLOCK = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0"
TOKEN_BUCKET = """
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local state = redis.call('HMGET', KEYS[1], 'n', 'at')
local left = math.min(100, (tonumber(state[1]) or 100) + (now - (tonumber(state[2]) or now)) / 10)
if left >= 1 then left = left - 1 end
redis.call('HSET', KEYS[1], 'n', left, 'at', now)
redis.call('PEXPIRE', KEYS[1], 60000)
return cjson.encode({left = left})
"""
LIBRARY = (
    "#!lua name=app\nredis.register_function('spend', function(k, a) "
    "local n = redis.call('HINCRBY', k[1], 'left', -a[1]) "
    "redis.call('XADD', k[2], 'MAXLEN', 100, '*', 'n', n) return {n, redis.call('HLEN', k[1])} end)"
)
RESERVE = (
    "local j=redis.call('lpop',KEYS[1]) if not j then return false end "
    "local d=cjson.decode(j) d.attempts=d.attempts+1 local r=cjson.encode(d) "
    "redis.call('zadd',KEYS[2],ARGV[1],r) redis.call('zremrangebyrank',KEYS[2],0,-200) return {j,r}"
)


@dataclass(frozen=True)
class Workload:
    step: Step
    """The commands that a client library sends before it waits."""
    data: Callable[[Random], Iterable[Command]] = lambda rng: ()
    directives: Sequence[str] = ()
    login: Sequence[Command] = ()
    steps: int = 100
    """For each client in each round."""
    is_cluster: bool = False
    needs_modules: bool = False
    reconnects: bool = False
    """Whether each step uses a new connection."""
    blocking_command: Command | None = None
    """Before each step, another client blocks in this command."""
    subscribers: int = 0
    """Of the channel `news`."""
    pattern: str | None = None
    """Another client subscribes to this, and reads what it gets."""
    has_replica: bool = False


def key(rng: Random, prefix: str = "k", among: int = KEYS) -> str:
    return f"{prefix}:{rng.randrange(among)}"


def transaction(*commands: Command) -> list[Command]:
    return [("MULTI",), *commands, ("EXEC",)]


# --- data --------------------------------------------------------------------------------------------


def strings(count: int = KEYS, value: bytes = VALUE) -> Callable[[Random], Iterable[Command]]:
    return lambda rng: (("SET", f"k:{number}", value) for number in range(count))


def strings_and_user(rng: Random) -> list[Command]:
    return [*strings()(rng), ("ACL", "SETUSER", "app", "on", ">pw", "~k:*", "+@all", "-@dangerous")]


def places(rng: Random) -> list[Command]:
    return [("GEOADD", "g", *place(rng), number) for number in range(KEYS)]


def place(rng: Random) -> tuple[float, float]:
    return rng.uniform(10, 11), rng.uniform(50, 51)


def tag_sets(rng: Random) -> list[Command]:
    return [("SADD", f"t:{tag}", *rng.sample(range(10_000), 1000)) for tag in range(50)]


def consumer_group(rng: Random) -> list[Command]:
    return [("XGROUP", "CREATE", "x", "g", "$", "MKSTREAM")]


def players(rng: Random) -> list[Command]:
    return [("ZADD", "top", rng.random() * 1e6, f"u:{number}") for number in range(KEYS)]


def customers(rng: Random) -> Iterable[Command]:
    cart = [{"sku": sku, "n": 1, "price": 9.5} for sku in range(5)]
    for number in range(DOCUMENTS):
        person = {"id": number, "name": f"user {number}", "city": f"c{number % 50}", "age": number % 80}
        yield "JSON.SET", f"d:{number}", "$", json.dumps(person | {"cart": cart, "visits": 0})


def products(rng: Random) -> Iterable[Command]:
    schema = ("title", "TEXT", "brand", "TAG", "price", "NUMERIC", "SORTABLE")
    yield "FT.CREATE", "i", "PREFIX", 1, "p:", "SCHEMA", *schema
    for number in range(KEYS):
        title, brand = f"red shoe number {number} for town", f"b{number % 100}"
        yield "HSET", f"p:{number}", "title", title, "brand", brand, "price", number % 500, "stock", 5


def posts(rng: Random) -> Iterable[Command]:
    for author in range(200):
        pairs = [(rng.randrange(10**9), key(rng, "p", 10**6)) for _ in range(40)]
        yield "ZADD", f"posts:{author}", *chain(*pairs)


def records(rng: Random) -> Iterable[Command]:
    for number in range(2000):
        yield "HSET", f"h:{number}", *chain(*((f"f{field}", key(rng)) for field in range(20)))


def fleet(rng: Random) -> list[Command]:
    return [("GEOADD", "c", *place(rng), number) for number in range(3000)]


def vector(rng: Random) -> bytes:
    return struct.pack("64f", *(rng.random() for _ in range(64)))


def embeddings(rng: Random) -> Iterable[Command]:
    flat = ("FLAT", 6, "TYPE", "FLOAT32", "DIM", 64, "DISTANCE_METRIC", "COSINE")
    yield "FT.CREATE", "i", "PREFIX", 1, "e:", "SCHEMA", "user", "TAG", "v", "VECTOR", *flat
    for number in range(2000):
        yield "HSET", f"e:{number}", "user", f"u{number % 20}", "v", vector(rng), "text", VALUE


def sensors(rng: Random) -> Iterable[Command]:
    for number in range(50):
        yield "TS.CREATE", f"t:{number}", "LABELS", "site", number % 10
        for second in range(1, 600):
            yield "TS.ADD", f"t:{number}", second * 1000, rng.random()


# --- steps -------------------------------------------------------------------------------------------


def reads(rng: Random) -> list[Command]:
    return [("GET", key(rng)) for _ in range(PIPELINE)]


def mostly_reads(rng: Random) -> list[Command]:
    return [
        ("GET", key(rng)) if rng.random() < 0.8 else ("SET", key(rng), VALUE, "EX", 600)
        for _ in range(PIPELINE)
    ]


def writes_and_reads(among: int, *options: str | int) -> Step:
    def step(rng: Random) -> list[Command]:
        keys = [key(rng, among=among) for _ in range(PIPELINE)]
        return [("GET", name) if at % 2 else ("SET", name, VALUE, *options) for at, name in enumerate(keys)]

    return step


def rate_limiter(rng: Random) -> list[Command]:
    name = key(rng, "r")
    return transaction(("INCR", name), ("EXPIRE", name, 60, "NX"))


def sliding_window(rng: Random) -> list[Command]:
    name, now = key(rng, "w", 2000), rng.randrange(10**6)
    return transaction(
        ("ZREMRANGEBYSCORE", name, 0, now - 50_000),
        ("ZADD", name, now, now),
        ("ZCARD", name),
        ("EXPIRE", name, 60),
    )


def lock(rng: Random) -> list[Command]:
    name = key(rng, "lock", 10**7)
    return [("SET", name, "token", "NX", "PX", 30_000), ("EVAL", UNLOCK, 1, name, "token")]


def session(rng: Random) -> list[Command]:
    name = key(rng, "s")
    return [("HGETALL", name), ("HSET", name, "seen", 1, "user", VALUE), ("PEXPIRE", name, 1_800_000)]


def job_queue(rng: Random) -> list[Command]:
    job = key(rng, "job", 10**7)
    enqueue = transaction(
        ("SADD", "queues", "default"), ("HSET", job, "status", "queued", "data", VALUE), ("RPUSH", "q", job)
    )
    finish = transaction(
        ("HSET", job, "status", "done"),
        ("LREM", "active", 1, job),
        ("ZADD", "done", 1, job),
        ("DEL", job),
        ("ZREM", "done", job),
    )
    return [*enqueue, ("LMOVE", "q", "active", "LEFT", "RIGHT"), ("HGETALL", job), *finish]


def stream_group(rng: Random) -> list[Command]:
    return [
        ("XADD", "x", "MAXLEN", "~", 10_000, "*", "type", "click", "body", VALUE),
        ("XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "NOACK", "STREAMS", "x", ">"),
        ("XACK", "x", "g", f"{rng.randrange(10**6)}-1"),
    ]


def analytics(rng: Random) -> list[Command]:
    return [
        ("PFADD", key(rng, "p", 50), key(rng, "u", 10**6)),
        ("SETBIT", key(rng, "bits", 50), rng.randrange(10**6), 1),
        ("HINCRBYFLOAT", key(rng, "h", 50), "sum", 1.5),
        ("PFCOUNT", key(rng, "p", 50)),
    ]


def nearest_places(rng: Random) -> list[Command]:
    return [("GEOSEARCH", "g", "FROMLONLAT", *place(rng), "BYRADIUS", 3, "km", "ASC", "COUNT", 10)]


def large_values(rng: Random) -> list[Command]:
    name = key(rng, among=200)
    return [("GET", name) if rng.random() < 0.8 else ("SET", name, LARGE_VALUE)]


def leaderboard(rng: Random) -> list[Command]:
    return [
        ("ZINCRBY", "top", 5, key(rng, "u")),
        ("ZREVRANK", "top", key(rng, "u")),
        ("ZRANGE", "top", 0, 9, "REV", "WITHSCORES"),
        ("ZMSCORE", "top", key(rng, "u"), key(rng, "u")),
        ("ZCOUNT", "top", 1000, 2000),
    ]


def pages(rng: Random) -> list[Command]:
    first, second, written = (key(rng, among=500) for _ in range(3))
    return [("MGET", first, second), ("SETEX", written, 300, PAGE)]


def stream_with_acks(rng: Random) -> list[Command]:
    return [
        ("XADD", "x", "MAXLEN", "~", 2000, "*", "a", VALUE),
        ("XREADGROUP", "GROUP", "g", key(rng, "c", 8), "COUNT", 10, "STREAMS", "x", ">"),
        ("XAUTOCLAIM", "x", "g", "c", 60_000, 0, "COUNT", 5),
        ("XLEN", "x"),
    ]


def json_cart(rng: Random) -> list[Command]:
    return [
        ("JSON.GET", key(rng, "d", DOCUMENTS), "$.cart"),
        ("JSON.NUMINCRBY", key(rng, "d", DOCUMENTS), "$.visits", 1),
        ("JSON.SET", key(rng, "d", DOCUMENTS), "$.cart[1].n", 2),
    ]


def shop_search(rng: Random) -> list[Command]:
    query = f"@brand:{{b{rng.randrange(100)}}} @price:[10 300]"
    return [
        ("FT.SEARCH", "i", query, "SORTBY", "price", "LIMIT", 0, 10),
        ("HINCRBY", key(rng, "p"), "stock", 1),
    ]


def metrics_and_dedupe(rng: Random) -> list[Command]:
    return [
        ("TS.INCRBY", key(rng, "ts", 200), 1),
        ("BF.MADD", "seen", key(rng, "e", 10**6), key(rng, "e", 10**6)),
        ("TS.GET", "ts:0"),
    ]


def json_jobs(rng: Random) -> list[Command]:
    job = {"id": key(rng, "j", 10**9), "attempts": 0, "name": "App\\Jobs\\Mail", "tags": ["a", "b"]}
    return [
        ("RPUSH", "q", json.dumps(job | {"data": {"command": "x" * 300, "n": 1.5}})),
        ("EVAL", RESERVE, 2, "q", "q:reserved", rng.randrange(10**6)),
    ]


def merged_feeds(rng: Random) -> list[Command]:
    feed = key(rng, "feed", 500)
    return [
        ("ZUNIONSTORE", feed, 3, *(key(rng, "posts", 200) for _ in range(3)), "AGGREGATE", "MAX"),
        ("ZREVRANGEBYSCORE", feed, "+inf", "-inf", "WITHSCORES", "LIMIT", 0, 20),
        ("EXPIRE", feed, 30),
    ]


def cache_tags(rng: Random) -> list[Command]:
    tag = key(rng, "tag", 300)
    return [
        ("SADD", tag, *(key(rng) for _ in range(8))),
        ("SSCAN", tag, 0, "COUNT", 100),
        ("SUNION", tag, key(rng, "tag", 300)),
        ("SPOP", tag, 7),
        ("UNLINK", *(key(rng) for _ in range(5))),
    ]


def worker_heartbeats(rng: Random) -> list[Command]:
    worker = key(rng, "proc", 50)
    beat = transaction(
        ("SADD", "procs", worker),
        ("EXISTS", worker),
        ("HMSET", worker, "info", VALUE, "busy", 3, "beat", 1.5),
        ("EXPIRE", worker, 60),
        ("RPOP", f"{worker}-signals"),
    )
    counts = [("INCRBY", "u16", f"#{number}", 1) for number in range(6)]
    return [*beat, ("BITFIELD", key(rng, "hist", 50), "OVERFLOW", "SAT", *chain(*counts))]


def key_browser(rng: Random) -> list[Command]:
    name = key(rng, "h", 2000)
    return [
        ("TYPE", name),
        ("MEMORY", "USAGE", name),
        ("OBJECT", "ENCODING", name),
        ("HSCAN", name, 0, "MATCH", "f1*"),
        ("DUMP", name),
        ("COPY", name, "copy", "REPLACE"),
    ]


def chat_history(rng: Random) -> list[Command]:
    room = key(rng, "room", 100)
    return [
        ("LPUSH", room, VALUE),
        ("LTRIM", room, 0, 199),
        ("LPOS", room, "gone"),
        ("LSET", room, 0, VALUE),
        ("LRANGE", room, 0, 24),
        ("PUBSUB", "NUMSUB", room),
    ]


def couriers(rng: Random) -> list[Command]:
    courier = rng.randrange(3000)
    return [
        ("GEOADD", "c", "CH", *place(rng), courier),
        ("GEOPOS", "c", courier),
        ("GEODIST", "c", courier, rng.randrange(3000), "km"),
        ("GEORADIUSBYMEMBER", "c", courier, 2, "km", "WITHDIST", "WITHCOORD"),
    ]


def assorted_writes(rng: Random) -> list[Command]:
    return [
        ("HSETNX", key(rng, "s"), "a", VALUE),
        ("APPEND", key(rng, "l"), "line"),
        ("INCRBYFLOAT", key(rng, "f"), 0.1),
        ("PERSIST", key(rng, "s")),
        ("MSETNX", key(rng, "m"), 1, key(rng, "m"), 2),
    ]


def semantic_cache(rng: Random) -> list[Command]:
    query = f"@user:{{u{rng.randrange(20)}}}=>[KNN 3 @v $q AS d]"
    options = ("RETURN", 2, "text", "d", "SORTBY", "d", "DIALECT", 2)
    return [
        ("FT.SEARCH", "i", query, "PARAMS", 2, "q", vector(rng), *options),
        ("HSET", key(rng, "e", 2000), "v", vector(rng)),
    ]


def sensor_charts(rng: Random) -> list[Command]:
    return [
        ("TS.RANGE", key(rng, "t", 50), "-", "+", "AGGREGATION", "avg", 60_000),
        ("TS.MGET", "FILTER", f"site={rng.randrange(10)}"),
    ]


WORKLOADS = {
    "plain-cache": Workload(mostly_reads, strings()),
    "cache-at-maxmemory": Workload(
        writes_and_reads(10**6),
        strings(150_000),
        directives=("--maxmemory", "30mb", "--maxmemory-policy", "allkeys-lru"),
    ),
    "cache-with-short-ttls": Workload(writes_and_reads(KEYS, "PX", 20)),
    "acl-user": Workload(mostly_reads, strings_and_user, login=[("AUTH", "app", "pw")]),
    "expiry-notifications": Workload(
        mostly_reads, strings(), directives=("--notify-keyspace-events", "Egx"), pattern=EXPIRED_KEYS
    ),
    "client-side-cache": Workload(reads, strings(), login=[("HELLO", 3), ("CLIENT", "TRACKING", "on")]),
    "maxmemory-clients": Workload(mostly_reads, strings(), directives=("--maxmemory-clients", "200mb")),
    "cluster-readonly": Workload(reads, strings(), login=[("READONLY",)], is_cluster=True),
    "rate-limiter": Workload(rate_limiter),
    "sliding-window": Workload(sliding_window),
    "token-bucket-script": Workload(lambda rng: [("EVAL", TOKEN_BUCKET, 1, key(rng, "b"))]),
    "lock": Workload(lock),
    "session": Workload(session),
    "job-queue": Workload(job_queue),
    "stream-group": Workload(stream_group, consumer_group),
    "blocking-queue": Workload(lambda rng: [("LPUSH", "q", VALUE)], blocking_command=("BRPOP", "q", 0)),
    "pub-sub": Workload(lambda rng: [("PUBLISH", "news", VALUE)], subscribers=20),
    "scan": Workload(lambda rng: [("SCAN", 0, "MATCH", "k:1*", "COUNT", 1000)], strings(), steps=40),
    "analytics": Workload(analytics),
    "geo": Workload(nearest_places, places, steps=20),
    "tags": Workload(lambda rng: [("SINTER", key(rng, "t", 50), key(rng, "t", 50))], tag_sets, steps=20),
    "large-values": Workload(large_values, strings(200, LARGE_VALUE), steps=20),
    "connection-per-request": Workload(
        lambda rng: [("CLIENT", "SETNAME", "web"), ("SELECT", 1), ("GET", key(rng))],
        strings(),
        steps=20,
        reconnects=True,
    ),
    "zset-waiters": Workload(
        lambda rng: [("ZADD", "marker", 0, key(rng, "m", 10**9))], blocking_command=("BZPOPMIN", "marker", 0)
    ),
    "move-waiters": Workload(
        lambda rng: [("LPUSH", "q", VALUE), ("LTRIM", "busy", 0, 9)],
        blocking_command=("BLMOVE", "q", "busy", "RIGHT", "LEFT", 5),
    ),
    "tracked-and-written": Workload(
        mostly_reads, strings(), login=[("HELLO", 3), ("CLIENT", "TRACKING", "on", "NOLOOP")]
    ),
    "health-checks": Workload(lambda rng: [("PING",), ("SELECT", 0), ("TIME",), ("DBSIZE",)]),
    "leaderboard": Workload(leaderboard, players),
    "pages-of-20k": Workload(pages, strings(500, PAGE), steps=30),
    "stream-with-acks": Workload(stream_with_acks, consumer_group, steps=40),
    "json-cart": Workload(json_cart, customers, steps=30, needs_modules=True),
    "shop-search": Workload(shop_search, products, steps=10, needs_modules=True),
    "metrics-and-dedupe": Workload(
        metrics_and_dedupe, lambda rng: [("TS.CREATE", "ts:0")], steps=40, needs_modules=True
    ),
    "functions": Workload(
        lambda rng: [("FCALL", "spend", 2, key(rng, "w", 500), key(rng, "log", 50), 1)],
        lambda rng: [("FUNCTION", "LOAD", LIBRARY)],
        steps=40,
    ),
    "json-jobs-in-lua": Workload(json_jobs, steps=40),
    "merged-feeds": Workload(merged_feeds, posts, steps=10),
    "cache-tags": Workload(cache_tags, strings(), steps=30),
    "worker-heartbeats": Workload(worker_heartbeats, steps=40),
    "key-browser": Workload(key_browser, records, steps=20),
    "chat-history": Workload(chat_history, steps=30),
    "couriers": Workload(couriers, fleet, steps=20),
    "aof-and-all-events": Workload(
        assorted_writes, directives=("--appendonly", "yes", "--notify-keyspace-events", "KEA"), steps=40
    ),
    "semantic-cache": Workload(semantic_cache, embeddings, steps=6, needs_modules=True),
    "sensor-charts": Workload(sensor_charts, sensors, steps=6, needs_modules=True),
}


def production_mix(in_flight: int) -> Step:
    """Reads, writes with a TTL, hashes, and a transaction in one of ten cases."""

    def step(rng: Random) -> list[Command]:
        commands: list[Command] = []
        while len(commands) < in_flight:
            kind, name = rng.random(), key(rng, among=200_000)
            if kind < 0.55:
                commands.append(("GET", name))
            elif kind < 0.8:
                commands.append(("SET", name, VALUE, "EX", 600))
            elif kind < 0.9:
                commands.append(("HSET", key(rng, "k:h"), "seen", rng.randrange(1000)))
            else:
                commands += transaction(("INCR", f"{name}:n"), ("EXPIRE", f"{name}:n", 60))
        return commands

    return step


def all_features(in_flight: int, events: str, pattern: str) -> Workload:
    return Workload(
        production_mix(in_flight),
        lambda rng: [*strings(150_000)(rng), *strings_and_user(rng)[-1:]],
        directives=(
            *("--appendonly", "yes", "--maxmemory", "30mb", "--maxmemory-policy", "allkeys-lru"),
            *("--notify-keyspace-events", events, "--repl-diskless-sync-delay", "0"),
        ),
        login=[("AUTH", "app", "pw")],
        is_cluster=True,
        has_replica=True,
        pattern=pattern,
    )


ALL_FEATURES = {
    "1-in-flight": all_features(1, "Egx", EXPIRED_KEYS),
    "16-in-flight": all_features(PIPELINE, "Egx", EXPIRED_KEYS),
    "16-in-flight-all-events": all_features(PIPELINE, "EA", "__keyevent@*"),
}
