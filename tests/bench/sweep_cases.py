"""The commands that `sweep.py` measures.

In `A => B` and `B <= C`, only B is measured. A prepares each call, and C undoes it. The placeholders:

- `{i}` is the number of the call, and `{text}` is a string value.
- `{a}` and `{b}` are members of each collection, and `{new}` is a member of none.
- `{id}` and `{last}` are the ids of entries in the stream. `{payload}` is a dumped hash.

The keys `tmp` and `tmp:{i}` are deleted after each round.
"""

from __future__ import annotations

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

CASES = {
    name: [case.strip() for line in text.strip().splitlines() for case in line.split(";")]
    for name, text in {
        "strings": STRINGS,
        "bitmaps": BITMAPS,
        "hashes": HASHES,
        "lists": LISTS,
        "sets": SETS,
        "sorted-sets": SORTED_SETS,
        "places": PLACES,
        "streams": STREAMS,
        "keys": KEYS,
        "monitoring": MONITORING,
    }.items()
}
