"""The commands that `sweep.py` measures, and their data.

In `A => B` and `B <= C`, only B is measured. A prepares each call, and C undoes it. The placeholders:

- `{i}` is the number of the call, and `{text}` is a string value.
- `{a}` and `{b}` are members of each collection, and `{new}` is a member of none.
- `{id}` and `{last}` are the ids of entries in the stream. `{payload}` is a dumped hash.

Quotes work as in a shell. The keys `tmp` and `tmp:{i}` are deleted after each round.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import NamedTuple

Command = tuple[str | bytes | float, ...]


class Size(NamedTuple):
    elements: int
    element_bytes: int
    string_bytes: int
    calls: int
    """In each round."""

    def member(self, number: int, prefix: str = "m") -> str:
        return f"{prefix}{number:06}".ljust(self.element_bytes, "x")


SIZES = {"small": Size(10, 12, 16, 320), "large": Size(1000, 100, 10_000, 64)}

STRINGS = """
GET string; SET string {text}; SET string {text} GET; SET tmp:{i} {text} NX EX 100; SETNX tmp:{i} {text}
SETEX tmp 100 {text}; PSETEX tmp 100000 {text}; GETSET string {text}; SET tmp:{i} {text} => GETDEL tmp:{i}
SET tmp {text} => GETEX tmp EX 100; MGET string string2; MSET string {text} string2 {text}
MSETNX tmp:{i} {text}; MSETEX 1 tmp {text} EX 100; STRLEN string; GETRANGE string 2 -2; SUBSTR string 0 9
SET tmp:{i} {text} => APPEND tmp:{i} {a}; SETRANGE string 4 abcd; INCR tmp; DECR tmp; INCRBY tmp 5
DECRBY tmp 5; INCRBYFLOAT tmp 1.5; INCREX tmp BYINT 1 EX 100; DIGEST string
SET tmp:{i} {text} => DELEX tmp:{i} IFEQ {text}; SET tmp {a} => SET tmp:0 {b} => LCS tmp tmp:0
"""

BITMAPS = """
SETBIT bits 77 1; GETBIT bits 77; BITCOUNT bits; BITCOUNT bits 3 100 BIT; BITPOS bits 1; BITPOS bits 0 2
BITOP AND tmp string string2; BITOP XOR tmp string string2 bits; BITOP NOT tmp string
BITOP DIFF tmp string string2; BITFIELD string2 INCRBY u8 8 1 GET i16 32; BITFIELD_RO string GET u8 16
PFADD sketch {new}; PFCOUNT sketch; PFCOUNT sketch sketch2; PFMERGE tmp sketch sketch2
"""

HASHES = """
HSET hash {a} {b}; HMSET hash {a} {b} {b} {a}; HSETNX hash {a} {b}; HSET hash {new} {a} => HDEL hash {new}
HINCRBY tmp n 1; HINCRBYFLOAT tmp n 1.5; HGET hash {a}; HMGET hash {a} {b} {new}; HGETALL hash; HKEYS hash
HVALS hash; HLEN hash; HEXISTS hash {a}; HSTRLEN hash {a}; HRANDFIELD hash; HRANDFIELD hash 5 WITHVALUES
HSCAN hash 0 COUNT 100; HEXPIRE expiring 900 FIELDS 1 {a}; HPEXPIRE expiring 900000 FIELDS 1 {a}
HEXPIREAT expiring 4000000000 FIELDS 1 {a}; HPEXPIREAT expiring 4000000000000 FIELDS 1 {a}
HTTL expiring FIELDS 1 {a}; HPTTL expiring FIELDS 1 {a}; HEXPIRETIME expiring FIELDS 1 {a}
HPEXPIRETIME expiring FIELDS 1 {a}; HSETEX tmp EX 100 FIELDS 1 {new} {a} => HPERSIST tmp FIELDS 1 {new}
HGETEX expiring EX 900 FIELDS 1 {a}; HSET hash {new} {a} => HGETDEL hash FIELDS 1 {new}
HSETEX expiring EX 900 FIELDS 1 {a} {b}
"""

LISTS = """
LPUSH list {a} <= LPOP list; RPUSH list {a} <= RPOP list; LPUSHX list {a} <= LPOP list
RPUSHX list {a} <= RPOP list; LPUSH list {a} => LPOP list; RPUSH list {a} {b} => RPOP list 2
LPUSH list {a} => LMPOP 1 list LEFT; LPUSH list {a} => BLPOP list 0; RPUSH list {a} => BRPOP none list 0
LPUSH list {a} => BLMPOP 0 1 list LEFT; LMOVE list2 list2 LEFT RIGHT; RPOPLPUSH list2 list2
BLMOVE list2 list2 LEFT RIGHT 0; BRPOPLPUSH list2 list2 0; LLEN list; LRANGE list 0 -1; LINDEX list 5
RPUSH list {a} => LTRIM list 0 -2; LSET list2 5 {a}; LINSERT list BEFORE {b} {new} <= LREM list 1 {new}
RPUSH list {new} => LREM list -1 {new}; LPOS list {b}
"""

ARRAYS = """
ARGET array 5; ARMGET array 1 5 9; ARSET array 5 {a}; ARMSET array 1 {a} 5 {b}; ARCOUNT array; ARLEN array
ARNEXT array; ARINFO array; ARSEEK array 0; ARINSERT tmp {a}; ARRING tmp 50 {a}; ARLASTITEMS array 100
ARDEL array 5 <= ARSET array 5 {a}; ARSET tmp:{i} 0 {a} {b} => ARDELRANGE tmp:{i} 1 9; ARGETRANGE array 0 99
ARSCAN array 0 999; AROP readings 0 999 SUM; AROP readings 0 999 MAX; AROP array 0 999 USED
ARGREP array - + MATCH 07; ARGREP array - + GLOB *07*; ARGREP array - + RE 0[78]x+; DUMP array
"""

SETS = """
SADD set {new} <= SREM set {new}; SADD set {new} => SREM set {new}; SCARD set; SISMEMBER set {a}
SMISMEMBER set {a} {b} {new}; SMEMBERS set; SADD tmp {new} => SMOVE tmp tmp:0 {new}
SADD tmp {new} => SPOP tmp; SRANDMEMBER set; SRANDMEMBER set 5; SSCAN set 0 COUNT 100; SUNION set set2
SINTER set set2; SDIFF set set2; SINTERCARD 2 set set2; SUNIONSTORE tmp set set2; SINTERSTORE tmp set set2
SDIFFSTORE tmp set set2
"""

SORTED_SETS = """
ZADD zset {i} {new} <= ZREM zset {new}; ZADD zset2 GT CH {i} {b}; ZINCRBY zset2 1.5 {b}; ZCARD zset
ZADD zset {i} {new} => ZREM zset {new}; ZSCORE zset {a}; ZMSCORE zset {a} {b}; ZRANK zset {b}
ZREVRANK zset {b} WITHSCORE; ZCOUNT zset 2 500; ZLEXCOUNT names [{a} [{b}; ZRANGE zset 0 -1
ZRANGE zset 0 -1 WITHSCORES; ZREVRANGE zset 0 9 WITHSCORES; ZRANGEBYSCORE zset 2 +inf LIMIT 0 100
ZREVRANGEBYSCORE zset +inf 2 WITHSCORES; ZRANGEBYLEX names [{a} [{b}; ZREVRANGEBYLEX names + - LIMIT 0 10
ZRANGESTORE tmp zset 0 -1; ZADD zset -1 {new} => ZPOPMIN zset; ZADD zset 1e9 {new} => ZPOPMAX zset
ZADD zset -1 {new} => ZMPOP 1 zset MIN; ZADD zset -1 {new} => BZPOPMIN zset 0
ZADD zset 1e9 {new} => BZPOPMAX zset 0; ZADD zset -1 {new} => BZMPOP 0 1 zset MIN
ZADD zset -1 {new} => ZREMRANGEBYRANK zset 0 0; ZADD zset -1{i} {new} => ZREMRANGEBYSCORE zset -1{i} -1{i}
ZADD names 0 {new} => ZREMRANGEBYLEX names [{new} [{new}; ZRANDMEMBER zset; ZRANDMEMBER zset 5 WITHSCORES
ZSCAN zset 0 COUNT 100; ZUNION 2 zset zset2; ZINTER 2 zset zset2 WITHSCORES; ZDIFF 2 zset zset2
ZINTERCARD 2 zset zset2; ZUNIONSTORE tmp 2 zset zset2 WEIGHTS 1 2; ZINTERSTORE tmp 2 zset zset2
ZDIFFSTORE tmp 2 zset zset2
"""

PLACES = """
GEOADD tmp 10.5 50.5 {new}; GEOPOS places {a} {b}; GEOHASH places {a}; GEODIST places {a} {b} km
GEOSEARCH places FROMLONLAT 10.5 50.5 BYRADIUS 20 km ASC COUNT 10
GEOSEARCH places FROMMEMBER {a} BYBOX 40 40 km WITHDIST WITHCOORD
GEOSEARCHSTORE tmp places FROMLONLAT 10.5 50.5 BYRADIUS 20 km; GEORADIUS places 10.5 50.5 20 km WITHDIST
GEORADIUS_RO places 10.5 50.5 20 km; GEORADIUSBYMEMBER places {a} 20 km ASC
GEORADIUSBYMEMBER_RO places {a} 20 km
"""

_ENTRY = "XADD tmp 1{i}-1 field {a}"
_DELIVERY = f"XGROUP CREATE tmp:{{i}} g 0 MKSTREAM => {_ENTRY.replace('tmp', 'tmp:{i}')}"
_PENDING = f"{_DELIVERY} => XREADGROUP GROUP g c STREAMS tmp:{{i}} >"
STREAMS = f"""
XADD tmp * field {{a}}; XADD tmp MAXLEN 10 * field {{a}}; XADD tmp MINID ~ 1 * field {{a}}; XLEN stream
XRANGE stream - +; XREVRANGE stream + - COUNT 10; XREAD COUNT 100 STREAMS stream 0
{_ENTRY} => XDEL tmp 1{{i}}-1; {_ENTRY} => XDELEX tmp ACKED IDS 1 1{{i}}-1; XTRIM stream MAXLEN ~ 5000
{_ENTRY} => XTRIM tmp MINID 1{{i}}-2; XSETID stream {{last}}
{_DELIVERY} => XGROUP CREATECONSUMER tmp:{{i}} g c => XREADGROUP GROUP g c STREAMS tmp:{{i}} >
XREADGROUP GROUP group consumer COUNT 10 STREAMS stream 0; {_PENDING} => XACK tmp:{{i}} g 1{{i}}-1
{_PENDING} => XACKDEL tmp:{{i}} g IDS 1 1{{i}}-1; XPENDING stream group; XPENDING stream group - + 10
{_PENDING} => XNACK tmp:{{i}} g FAIL IDS 1 1{{i}}-1; {_ENTRY} => XCFGSET tmp IDMP-MAXSIZE 50
XADD tmp IDMP p {{i}} * field {{a}}; XADD tmp IDMPAUTO p * field {{i}}
{_ENTRY} => XIDMPRECORD tmp p {{i}} 1{{i}}-1
XCLAIM stream group consumer 0 {{id}}; XAUTOCLAIM stream group consumer 0 0 COUNT 10
XINFO STREAM stream; XINFO GROUPS stream; XINFO CONSUMERS stream group; XGROUP SETID stream group $
XGROUP CREATE stream g{{i}} $ <= XGROUP DESTROY stream g{{i}}
XGROUP CREATE stream g{{i}} $ => XGROUP DESTROY stream g{{i}}
XGROUP CREATECONSUMER stream group c{{i}} <= XGROUP DELCONSUMER stream group c{{i}}
XGROUP CREATECONSUMER stream group c{{i}} => XGROUP DELCONSUMER stream group c{{i}}
"""

KEYS = """
EXPIRE string2 900; PEXPIRE string2 900000; EXPIREAT string2 4000000000; PEXPIREAT string2 4000000000000
SETEX tmp:{i} 100 x => PERSIST tmp:{i}; TTL string2; PTTL string2; EXPIRETIME string2; PEXPIRETIME string2
COPY hash tmp:{i} => DEL tmp:{i}; COPY hash tmp:{i} => UNLINK tmp:{i}; EXISTS string hash; TOUCH string
TYPE hash; SET tmp:{i} {text} => RENAME tmp:{i} tmp; SET tmp:{i} x => SET tmp x => RENAMENX tmp:{i} tmp
COPY zset tmp REPLACE; SET tmp:{i} {text} => MOVE tmp:{i} 1; OBJECT ENCODING hash; OBJECT IDLETIME hash
DUMP hash; RESTORE tmp 0 {payload} REPLACE; SCAN 0 COUNT 100; SCAN 0 MATCH key:1* COUNT 1000; KEYS key:1*
RANDOMKEY; SORT numbers; SORT list ALPHA LIMIT 0 10; SORT_RO numbers BY key:* GET # GET key:*
SORT numbers DESC STORE tmp
"""

MONITORING = """
INFO; INFO ALL; INFO replication; DBSIZE
"""

CONNECTION = """
PING; PING {a}; ECHO {text}; SELECT 0; TIME; PUBLISH news {text}; SPUBLISH news {text}; PUBSUB NUMSUB news
CLIENT ID; CLIENT SETNAME web; CLIENT GETNAME; CLIENT SETINFO LIB-NAME web; CLIENT INFO; CLIENT LIST
HELLO; HELLO 3 AUTH default secret SETNAME web <= HELLO 2; AUTH default secret; ACL WHOAMI; RESET
WATCH string <= UNWATCH; UNWATCH; WAIT 0 0; ROLE; LASTSAVE; CONFIG GET maxmemory; COMMAND COUNT
SCRIPT LOAD 'return 1'; SCRIPT EXISTS e0e1f9fabfc9d4800c877a703b823ac0578ff8db; EVAL 'return 1' 0
"""

OPTIONS = """
SET tmp {text} PX 100000; SET tmp {text} EXAT 4000000000; SET tmp {text} PXAT 4000000000000
SET string {text} XX; SET string {text} NX; SET string {text} KEEPTTL; SET string {text} XX GET EX 900
SET tmp {a} => SET tmp {a} IFEQ {a}; GET none; MGET key:1 key:2 key:3 key:4 key:5 key:6 key:7 none
GETEX string; GETEX string PERSIST; GETEX string2 PXAT 4000000000000; INCREX tmp; DEL none
EXPIRE string2 900 NX; EXPIRE string2 900 XX; EXPIRE string2 9{i} GT; PEXPIRE string2 900000 LT
SET tmp:{i} x => EXPIRE tmp:{i} 0; SCAN 0 TYPE hash COUNT 100; BITCOUNT bits 1 -1; BITPOS bits 1 3 -1 BIT
BITOP OR tmp string string2; BITOP ONE tmp string string2; BITFIELD string2 SET u8 #1 200
BITFIELD string2 OVERFLOW SAT INCRBY u4 0 1 OVERFLOW FAIL INCRBY i5 100 1 GET u63 1
BITFIELD tmp:{i} OVERFLOW SAT INCRBY u8 #3 1 GET u8 #0
PFADD sketch2 {a} {b} {new}; HSET tmp:{i} a 1 b 2 c 3 d {text}; HSET expiring {b} {a}; HGET expiring {a}
HGETALL expiring; HSCAN hash 0 MATCH *1* COUNT 100 NOVALUES; HEXPIRE expiring 900 GT FIELDS 2 {a} {b}
HGETEX hash FIELDS 2 {a} {b}; HSETEX expiring FXX KEEPTTL FIELDS 1 {a} {b}; RPUSH tmp:{i} {a} {b} {new}
LPUSH list {a} {b} => LPOP list 2; LPUSH list {a} {b} => LMPOP 2 none list LEFT COUNT 2; LINDEX list -2
LMOVE list2 list2 RIGHT RIGHT; RPUSH tmp {a} => BLMOVE tmp tmp:0 RIGHT LEFT 0.5; LRANGE list -5 -1
RPUSH tmp:{i} {a} {b} {a} => LREM tmp:{i} 0 {a}; LPOS list {b} RANK -1 COUNT 0; SADD tmp:{i} 1 2 3 {i}
SADD tmp:{i} {a} {b} {new} => SPOP tmp:{i} 2; SRANDMEMBER set -5; SINTERCARD 2 set set2 LIMIT 3
ZADD zset2 XX GT CH 1.{i}E3 {b}; ZADD zset2 NX INCR 1 {b}; GEOPOS places {a} {new}; ZMPOP 2 none tmp MAX
ZADD zset2 NX 1 {b}; ZADD zset2 XX {i} {b}; ZADD zset2 LT -{i} {b}; ZADD zset2 INCR 1 {b}
ZADD tmp:{i} 1 {a} 2 {b} 3 {new}; ZRANK zset {b} WITHSCORE; ZREVRANK zset {b}; ZCOUNT zset (2 +inf
ZRANGE zset 0 9 REV WITHSCORES; ZRANGE zset (2 +inf BYSCORE LIMIT 2 10; ZRANGE zset 9 -inf BYSCORE REV
ZRANGE names [{a} + BYLEX LIMIT 0 10; ZRANGEBYSCORE zset -inf 9 WITHSCORES LIMIT 0 1; ZREVRANGE zset 0 -1
ZADD tmp:{i} 1 {a} 2 {b} 3 {new} => ZPOPMIN tmp:{i} 2; ZADD tmp:{i} 1 {a} 2 {b} => ZPOPMAX tmp:{i} 2
ZADD zset -1 {new} => BZPOPMIN none zset 0.5; ZADD tmp:{i} 1 {a} 2 {b} 3 {new} => ZREMRANGEBYRANK tmp:{i} 0 -2
ZADD tmp:{i} 1 {a} 2 {b} 3 {new} => ZREMRANGEBYSCORE tmp:{i} -inf (3; GEOADD tmp NX CH 10.5 50.5 {new}
GEODIST places {a} {b}; GEOSEARCH places FROMLONLAT 10.5 50.5 BYRADIUS 20 mi DESC COUNT 5 ANY WITHHASH
GEORADIUS places 10.5 50.5 20 km STOREDIST tmp; XADD tmp MAXLEN ~ 10 LIMIT 100 * field {a}
XADD tmp 1-* a 1 b 2 c {a}; XADD none NOMKSTREAM * field {a}; XADD tmp ACKED MAXLEN 10 * field {a}
XRANGE stream ({id} + COUNT 5; XREAD BLOCK 100 COUNT 5 STREAMS stream {id}; XREAD STREAMS stream +
XREAD STREAMS stream none $ $; XREADGROUP GROUP group consumer STREAMS stream >
XGROUP CREATE tmp:{i} g 0 MKSTREAM => XADD tmp:{i} * f {a} => XREADGROUP GROUP g c NOACK STREAMS tmp:{i} >
XPENDING stream group IDLE 0 - + 10 consumer; XCLAIM stream group consumer 0 {id} JUSTID
XAUTOCLAIM stream group consumer 0 0 COUNT 10 JUSTID; XAUTOCLAIM stream group consumer 900000 0 COUNT 5
"""
"""Further forms of the commands that have a compiled handler. Such a handler may decline an option."""

CASES = {
    "strings": STRINGS,
    "bitmaps": BITMAPS,
    "hashes": HASHES,
    "lists": LISTS,
    "sets": SETS,
    "sorted-sets": SORTED_SETS,
    "places": PLACES,
    "streams": STREAMS,
    "keys": KEYS,
    "options": OPTIONS,
    "monitoring": MONITORING,
    "connection": CONNECTION,
}


def cases_in(text: str) -> list[str]:
    return [case.strip() for line in text.strip().splitlines() for case in line.split(";")]


def measured_part(case: str) -> str:
    return case.partition(" <= ")[0].rpartition(" => ")[2]


def command_of(case: str) -> str:
    return measured_part(case).split()[0]


def dataset(size: Size) -> Iterator[Command]:
    rng, numbers = Random(1), range(size.elements)
    members = [size.member(number) for number in numbers]
    overlapping = [size.member(number + size.elements // 2) for number in numbers]
    for suffix, elements in (("", members), ("2", overlapping)):
        yield "SET", f"string{suffix}", rng.randbytes(size.string_bytes)
        yield "RPUSH", f"list{suffix}", *elements
        yield "SADD", f"set{suffix}", *elements
        yield "PFADD", f"sketch{suffix}", *elements
        yield from (("ZADD", f"zset{suffix}", score * 1.25, member) for score, member in enumerate(elements))
    for number, member in enumerate(members):
        yield "HSET", "hash", member, member
        yield "HSETEX", "expiring", "EX", 900, "FIELDS", 1, member, member
        yield "ZADD", "names", 0, member
        yield "GEOADD", "places", rng.uniform(10, 11), rng.uniform(50, 51), member
        yield "XADD", "stream", f"{number + 1}-0", "type", "click", "body", member
        yield "SET", f"key:{number}", rng.randrange(10**6)
    yield "RPUSH", "numbers", *rng.sample(numbers, size.elements)
    yield "SETBIT", "bits", size.string_bytes * 8 - 1, 1
    yield "XGROUP", "CREATE", "stream", "group", 0
    yield "XREADGROUP", "GROUP", "group", "consumer", "STREAMS", "stream", ">"


def arrays(size: Size) -> Iterator[Command]:
    """Apart from `dataset`, because only Redis 8.8 has them."""
    yield "ARINSERT", "array", *map(size.member, range(size.elements))
    yield "ARINSERT", "readings", *(number / 10 for number in range(size.elements))
