"""Random commands for the comparison. Every command with a compiled handler needs a pattern here.

A word that starts with `$` is replaced by one of its choices. Results must not depend on randomness or on the
order of a large table, which differ between the implementations.
"""

from __future__ import annotations

from random import Random

from shoal.node.resp.writer import encode_command
from tests.unit.server.client import NOW_MS

KEYS = {
    "$string": ["{b}s", "{b}n", "b", "a", "", "{}b", "{b}" + "k" * 300],
    "$hash": ["{b}h", "{b}h2"],
    "$set": ["{b}set", "{b}set2"],
    "$list": ["{b}l", "{b}l2"],
    "$zset": ["{b}z", "{b}z2"],
    "$stream": ["{b}x"],
    "$geo": ["{b}g"],
    "$sketch": ["{b}p", "{b}p2"],
}
"""In cluster mode, the node serves the slot of `b` but not that of `a`."""
CHOICES = KEYS | {
    "$key": [key for keys in KEYS.values() for key in keys],
    "$value": ["v", "", "0", "7", "-1", "007", "9223372036854775807", "a\r\nb", "\0", "w" * 70, "w" * 5000],
    "$member": ["a", "b", "c", "", "1", "2", "-0", "300", "m" * 70],
    "$integer": ["0", "1", "-1", "5", "+1", "x", "9223372036854775807", "-9223372036854775808", "9" * 19],
    "$index": ["0", "0", "1", "2", "-1", "-1", "-2", "100", "-100"],
    "$score": ["0", "1", "2", "-0", "1.5", "0.1", "1e300", "inf", "-inf", "nan", "9007199254740993", " 1"],
    "$bound": ["0", "1", "(1", "2", "(2", "-inf", "+inf", "("],
    "$decimal": ["007", "+2.", "-.5", ".", "-", "1.2.3", "INF", "1234567.89012345", "1700000000.123456789"],
    "$range-option": ["REV", "byscore", "BYLEX", "WITHSCORES", "LIMIT"],
    "$exponent": ["1E3", "1.7e+12", "-25e-1", "1e23", "1e-99", "1e-400", "1e", "e1", "1e+", "-Infinity"],
    "$lex": ["-", "+", "[", "(", "[a", "(a", "[b", "(c", "[300", "[z", "+a", "", "a"],
    "$add-option": ["NX", "xx", "GT", "lt", "CH", "incr"],
    "$operator": ["~", "~", "="],
    "$id": ["*"] * 5
    + [f"{NOW_MS + ms}-{end}" for ms in (3000, 9000) for end in (0, 500, -1, "*", 2**64 - 1)],
    "$ttl": ["1", "2", "5", "1500", "100000", "0", "-1"],
    "$time": [str(NOW_MS + offset) for offset in (-1, 0, 3, 2000, 10**9)],
    "$when": ["NX", "xx", "GT", "lt"],
    "$expiry": ["EX", "ex", "PX", "EXAT"],
    "$field-option": ["FNX", "fxx", "KEEPTTL"],
    "$side": ["LEFT", "left", "RIGHT", "right", "up"],
    "$offset": ["0", "1", "7", "8", "63", "100", "9001", "-1", "4294967296"],
    "$bit": ["0", "1", "1", "2", "-0"],
    "$element": [str(number) for number in range(300)],
    "$run": ["\0", "?", "@", "\x7f", "\x7f\x7f", "\x80"],
    "$float": ["0.1", "-0.1", "1.5", "-0", "3e2", "0x10", "-0." + "0" * 18 + "1", "9" * 47, "1-", "1 "],
    "$timeout": ["0.004", "0.004", "-1", "x", "inf"],
    "$entry": [
        "0",
        "-",
        "+",
        "(0-0",
        f"{NOW_MS + 1}",
        f"({NOW_MS + 3}-1",
        *[f"{NOW_MS + ms}-0" for ms in range(4)],
    ],
    "$count": ["1", "1", "2", "100", "0", "-1"],
    "$consumer": ["ann", "bob"],
    "$pending": ["0", "1", "1-0", "1-1", "1-1", "1-2", "1-3", "1-5", "(1-0", "+"],
    "$idle": ["0", "0", "1", "3", "1000", "-1"],
    "$policy": ["ACKED", "acked", "KEEPREF", "DELREF"],
    "$claim-option": ["FORCE", "justid", "IDLE", "01"],
    "$operation": ["AND", "or", "XOR", "NOT", "DIFF", "diff1", "ANDOR", "ONE"],
    "$unit": ["BIT", "byte", "bits"],
    "$field": ["u1", "u8", "i5", "i16", "u63", "i63", "u64", "i64", "U8"],
    "$position": ["0", "3", "#1", "#2", "17", "-1"],
    "$amount": ["1", "-1", "100", "-200", "255", str(2**62), str(-(2**62)), str(2**63 - 1), str(-(2**63))],
    "$overflow": ["WRAP", "sat", "FAIL", "x"],
    "$degrees": ["10.1", "10.1", "10.11", "10.3", "-0.5", "0", "85.05112878", "86", "1e1"],
    "$length": ["2", "30", "30", "20000", "0", "-1"],
    "$meters": ["km", "km", "MI", "m", "ft", "x"],
    "$store": ["STORE", "storedist"],
    "$geo-option": ["ASC", "desc", "WITHDIST", "WITHCOORD", "WITHHASH", "ANY"],
    "$word": [
        "ohmytext",
        "mynewtext",
        "abc" * 21 + "a",
        "cab" * 21 + "b",
        "bca" * 22,
        "aabcc" * 102,
        "\xe9t\xe9",
    ],
    "$pattern": ["#", "nosort", "{b}w*", "{b}w*", "{b}f*->n", "{b}w*->n", "{b}f*", "{b}w*->"],
    "$sort-option": ["ASC", "desc", "ALPHA", "alpha"],
    "$weighed": ["{b}w1", "{b}w2", "{b}wa", "{b}w"],
    "$comparison": ["IFEQ", "ifeq", "IFNE", "IFDEQ", "NX"],
    "$limit": ["LBOUND", "ubound", "UBOUND", "BYINT"],
    "$search-option": ["RANK", "rank", "COUNT", "MAXLEN"],
    "$set-option": ["NX", "xx", "GET", "keepttl"],
}


def patterns_in(text: str) -> list[str]:
    return [pattern.strip() for pattern in text.split(";")]


BY_TYPE = {
    "string": patterns_in("""
        GET $string; SET $string $value; SET $string $value $set-option; SET $string $value PX $ttl;
        SET $string $value ex $ttl $set-option; SET $string $value $set-option PXAT $time; STRLEN $string;
        SETEX $string $ttl $value; PSETEX $string $ttl $value; SETNX $string $value; APPEND $string $value;
        INCR $string; DECR $string; INCRBY $string $integer; DECRBY $string $integer; MGET $string $key;
        MSET $string $value $string $value; GETDEL $string; GETSET $string $value;
        INCRBYFLOAT $string $float; INCRBYFLOAT $string $decimal; MSETNX $string $value $string $value;
        SET $string $value $set-option $set-option; SET $string $value $comparison $value $set-option;
        GETEX $string; GETEX $string PERSIST; GETEX $string PX $ttl; GETEX $string pxat $time;
        DELEX $string $comparison $value; DELIFEQ $string $value; SETRANGE $string $offset $value;
        GETRANGE $string $index $index; SUBSTR $string $integer $integer; INCREX $string;
        INCREX $string BYINT $integer PX $ttl; INCREX $string $limit $index PXAT $time ENX;
        MSET {b}s $word {b}n $word; LCS {b}s {b}n; LCS $string $string; LCS $string $string len;
        INCREX $string $limit $integer $limit $index; INCREX $string ENX $limit 1"""),
    "bitmap": patterns_in("""
        SETBIT $string $offset $bit; SETBIT $string $offset 1; GETBIT $string $offset; BITCOUNT $string;
        BITCOUNT $string $index $index; SET $string $value; GET $string;
        BITCOUNT $string $index $offset $unit; BITPOS $string $bit; BITPOS $string $bit $index;
        BITPOS $string $bit $index $index $unit; BITOP $operation $string $string;
        BITOP $operation $string $string $string; BITOP $operation $string $string $string $string;
        BITFIELD_RO $string GET $field $position; BITFIELD $string GET $field $position SET $field 0 $amount;
        BITFIELD $string OVERFLOW $overflow INCRBY $field $position $amount SET $field $position $amount"""),
    "geo": patterns_in("""
        GEOADD $geo $degrees $degrees $member; GEOADD $geo 10.1 10.2 $member $degrees 10.1 $member;
        GEOPOS $geo $member; GEODIST $geo $member $member $meters; GEODIST $geo a b; ZADD $geo $score c;
        GEOSEARCH $geo FROMLONLAT $degrees $degrees BYRADIUS $length $meters $geo-option $geo-option;
        GEOSEARCH $geo FROMMEMBER $member BYBOX $length $length km COUNT $count $geo-option;
        GEORADIUS $geo 10 10 $length km $geo-option; GEORADIUS_RO $geo 10 10 90 $meters COUNT $count;
        GEORADIUSBYMEMBER $geo $member $length km; GEORADIUSBYMEMBER_RO $geo a 90 km $geo-option;
        GEOADD $geo $add-option $degrees 10.1 $member; GEOADD $geo $add-option ch 10 $degrees $member;
        GEOSEARCHSTORE {b}near $geo FROMLONLAT 10.1 10.1 BYRADIUS $length km $geo-option;
        GEOSEARCHSTORE $key $geo STOREDIST FROMMEMBER $member BYBOX 90 90 km COUNT $count;
        GEORADIUS $geo 10 10 $length km $store {b}near; GEORADIUS_RO $geo 10 10 90 km $store {b}near;
        GEORADIUSBYMEMBER $geo a 90 km $store {b}near $store $key; ZRANGE {b}near 0 -1 WITHSCORES;
        GEOHASH $geo $member $member; GEOSEARCH $geo $geo-option BYRADIUS $length km FROMMEMBER $member;
        GEOSEARCH $geo COUNT $count ANY BYBOX 90 90 km FROMLONLAT 10.1 $degrees $geo-option"""),
    "hyperloglog": patterns_in("""
        PFADD $sketch $element; PFADD $sketch $element $element $value; PFADD $sketch; PFCOUNT $sketch;
        PFCOUNT $sketch; PFCOUNT $sketch $sketch; PFMERGE $sketch $sketch; GET $sketch;
        SETRANGE $sketch 18 $run; CONFIG SET hll-sparse-max-bytes 60"""),
    "hash": patterns_in("""
        HSET $hash $member $value; HSET $hash $member $value $member $value; HMSET $hash $member $value;
        HGET $hash $member; HMGET $hash $member $member; HDEL $hash $member $member; HLEN $hash;
        HEXISTS $hash $member; HINCRBY $hash $member $integer; HGETALL $hash; HSETNX $hash $member $value;
        HPEXPIRE $hash $ttl FIELDS 1 $member; HINCRBYFLOAT $hash $member $float;
        HINCRBYFLOAT $hash $member $decimal; HKEYS $hash; HVALS $hash"""),
    "field expiry": patterns_in("""
        HSET $hash $member $value $member 1; HSETNX $hash $member 1; HDEL $hash $member; HGETALL $hash;
        HINCRBY $hash $member 1; HINCRBYFLOAT $hash $member 0.5; HEXPIRE $hash $ttl FIELDS $count $member;
        HPEXPIRE $hash $ttl $when fields 2 $member $member; HPEXPIREAT $hash $time $when FIELDS 1 $member;
        HEXPIREAT $hash $time FIELDS 1 $member; HPERSIST $hash FIELDS 2 $member $member;
        HTTL $hash FIELDS 2 $member $member; HPTTL $hash FIELDS $count $member; HEXPIRETIME $hash FIELDS 1 a;
        HPEXPIRETIME $hash FIELDS 1 $member; HGETDEL $hash FIELDS 2 $member $member;
        HGETEX $hash $expiry $ttl FIELDS 2 $member $member; HGETEX $hash PXAT $time FIELDS 1 $member;
        HGETEX $hash FIELDS 1 $member; HGETEX $hash PERSIST FIELDS 1 $member;
        HSETEX $hash $expiry $ttl FIELDS 2 $member $value $member 1; HSETEX $hash FIELDS $count $member v;
        HSETEX $hash $field-option PXAT $time FIELDS 1 $member v; HSETEX $hash $field-option FIELDS 1 a v;
        HSETEX $hash $field-option $field-option FIELDS 2 $member 1 $member 2"""),
    "set": patterns_in("""
        SADD $set $member; SADD $set $member $member; SREM $set $member $member; SISMEMBER $set $member;
        SCARD $set; SMEMBERS $set; SADD {b}single only; SPOP {b}single; SMOVE $set $set $member;
        SINTER $set $set; SINTER $set $set $key; SINTERCARD $count $set $set;
        SINTERCARD 2 $set $set LIMIT $count;
        SMISMEMBER $set $member $member; SRANDMEMBER {b}single; SPOP {b}single $index"""),
    "list": patterns_in("""
        LPUSH $list $value; RPUSH $list $value $value; LPOP $list; RPOP $list; LPOP $list $index; LLEN $list;
        LINDEX $list $index; LRANGE $list $index $index; LTRIM $list $index $index; BLPOP $list 0.004;
        LPUSHX $list $value; RPUSHX $list v $value; LSET $list $index $value; LSET $list $integer v;
        LPOS $list $value;
        LPOS $list v $search-option $index $search-option $index; LPOS $list v $search-option $integer;
        RPOP $list $integer; LRANGE $list $integer $integer; LINDEX $list $integer; RPOPLPUSH $list $list;
        LMPOP 2 $list $list $side; LMPOP $count $list $side COUNT $index;
        LMOVE $list $list $side $side; LREM $list $index $value; LREM $list $integer v; RPUSH $list v 0 v;
        BRPOP $list $list $timeout; BLMOVE $list $list $side $side $timeout; BRPOPLPUSH $list $list 0.004;
        BLMPOP $timeout 2 $list $list $side; BLMPOP 0.004 $count $list $side COUNT $index"""),
    "zset": patterns_in("""
        ZADD $zset $score $member; ZADD $zset $score $member $score $member; ZADD $zset $when $score $member;
        ZSCORE $zset $member; ZINCRBY $zset $score $member; ZREM $zset $member; ZCARD $zset; ZPOPMIN $zset;
        ZPOPMAX $zset; ZPOPMIN $zset $index; ZRANK $zset $member; ZREVRANK $zset $member;
        ZRANGE $zset $index $index; ZRANGE $zset $index $index REV WITHSCORES; ZREVRANGE $zset $index $index;
        ZRANGE $zset $bound $bound BYSCORE; ZRANGEBYSCORE $zset $bound $bound LIMIT $index $index;
        ZREVRANGEBYSCORE $zset $bound $bound withscores; BZPOPMIN $zset 0.004; ZCOUNT $zset $bound $bound;
        ZREMRANGEBYSCORE $zset $bound $bound; ZRANGE $zset $integer $integer $range-option $range-option;
        ZREVRANGE $zset 0 -1 $range-option; ZRANGE $zset +inf $bound byscore REV LIMIT $integer $integer;
        ZADD $zset $when $decimal $member $decimal $member; ZRANGEBYLEX $zset [1 (c; ZADD $zset $when CH;
        ZADD $zset ch $score $member; ZADD $zset $when CH $score $member $score $member;
        BZMPOP $timeout 2 $zset $zset MIN; BZMPOP 0.004 $count $zset max COUNT $index;
        ZMPOP 2 $zset $zset MIN; ZMPOP $count $zset max COUNT $index;
        BZPOPMAX $zset $zset $timeout; ZREMRANGEBYRANK $zset $index $index; ZMSCORE $zset $member $member;
        ZADD $zset $add-option $add-option $score $member; ZADD $zset $when INCR $decimal $member;
        ZADD $zset $exponent $member; ZRANK $zset $member withscore; ZREVRANK $zset $member WITHSCORE;
        ZADD {b}lex 0 $member 0 $member 0 $member; ZLEXCOUNT {b}lex $lex $lex; ZRANGEBYLEX {b}lex $lex $lex;
        ZREVRANGEBYLEX {b}lex $lex $lex LIMIT $index $index; ZRANGE {b}lex $lex $lex BYLEX $range-option;
        ZREMRANGEBYLEX {b}lex $lex $lex; ZRANGESTORE $zset $zset $index $index; ZSCAN $zset 0;
        ZINTERSTORE $zset 2 $zset $zset; ZUNIONSTORE $zset $count $zset $zset AGGREGATE min; DUMP $zset;
        ZINTERSTORE $zset 3 $zset $zset $zset weights $score $decimal 2 aggregate MAX;
        ZUNIONSTORE $zset 2 $zset $zset WEIGHTS $score $score; ZINTER 2 $zset $zset WITHSCORES;
        ZUNION $count $zset $zset withscores; ZUNION 2 $zset $zset WEIGHTS $score 2 AGGREGATE max;
        ZDIFF $count $zset $zset WITHSCORES; ZDIFF 2 $zset $zset; ZDIFFSTORE $zset $count $zset $zset;
        ZDIFF 1 $zset AGGREGATE min; ZINTERCARD $count $zset $zset; ZINTERCARD 1 $zset AGGREGATE min"""),
    "stream": patterns_in("""
        XADD $stream * $member $value; XADD $stream * f $value g $value; XADD $stream $time f v;
        XADD $stream MAXLEN 2 * f v; XLEN $stream; XRANGE $stream - +; XREAD BLOCK 4 STREAMS $stream $;
        XADD $stream maxlen $operator $index $id f $value; XADD $stream $id f $integer; XDEL $stream $id;
        XSETID $stream $id; DUMP $stream; CONFIG SET stream-node-max-entries 3;
        XADD $stream NOMKSTREAM MINID $operator $entry * f v; XTRIM $stream MAXLEN $operator $index;
        XTRIM $stream MINID $entry; XRANGE $stream $entry $entry; XREVRANGE $stream + $entry COUNT $count;
        XREAD COUNT $count STREAMS $stream $entry; XREAD STREAMS $stream {b}y $stream $entry 0 $entry;
        XADD {b}y MAXLEN ~ 1 LIMIT $index * f v; XTRIM $stream MINID ~ $entry LIMIT $count;
        XDEL $stream $pending $pending; XREAD BLOCK 4 STREAMS {b}y $stream $ $entry"""),
    "group": patterns_in("""
        XADD $stream * f $value; XADD $stream * f v; XADD $stream MAXLEN 3 * $member v; XDEL $stream $entry;
        XGROUP CREATE $stream g 0 MKSTREAM; XREADGROUP GROUP g $consumer STREAMS $stream >;
        XREADGROUP GROUP g $consumer COUNT $count BLOCK 4 STREAMS $stream >; XACK $stream g $entry $entry;
        XREADGROUP GROUP g $consumer NOACK COUNT 1 STREAMS $stream >; XINFO STREAM $stream FULL;
        XREADGROUP GROUP g ann STREAMS $stream $entry; XGROUP SETID $stream g $entry;
        XINFO GROUPS $stream; XINFO STREAM $stream; XINFO CONSUMERS $stream g; XPENDING $stream g"""),
    "pending": patterns_in("""
        XGROUP CREATE $stream g 0 MKSTREAM; XGROUP CREATE {b}y g 0 MKSTREAM; XGROUP CREATE $stream h 0;
        XADD $stream 1-* f $value; XADD $stream 1-* $member 7; XADD $stream 1-* f v; XADD {b}y 1-* f v;
        XREADGROUP GROUP g $consumer COUNT $count STREAMS $stream >; XDEL $stream $pending;
        XREADGROUP GROUP g $consumer BLOCK 4 STREAMS $stream {b}y > >; XACK $stream g $pending;
        XREADGROUP GROUP g $consumer COUNT $count STREAMS $stream $pending;
        XREADGROUP GROUP g ann STREAMS {b}y $stream 0 >; XREADGROUP GROUP g ann STREAMS $stream $stream > 0;
        XACKDEL $stream g $policy IDS 2 $pending $pending; XACKDEL $stream g IDS $count $pending;
        XNACK $stream g SILENT IDS 2 $pending $pending; XNACK $stream g FATAL IDS $count $pending;
        XADD $stream IDMP $consumer $count * f v; XADD $stream MAXLEN 9 IDMPAUTO ann * f $count;
        XIDMPRECORD $stream $consumer $count $pending;
        XPENDING $stream g - + $count; XPENDING $stream g IDLE $idle $pending $pending 9 $consumer;
        XCLAIM $stream g $consumer $idle $pending $pending; XCLAIM $stream g ann 0 $pending $claim-option;
        XCLAIM $stream g bob 0 $pending TIME $time RETRYCOUNT $integer FORCE JUSTID LASTID $pending;
        XAUTOCLAIM $stream g $consumer $idle $pending COUNT $count; XAUTOCLAIM $stream g bob 0 - JUSTID;
        XGROUP DELCONSUMER $stream g $consumer; XREADGROUP GROUP g $consumer NOACK STREAMS $stream >;
        XGROUP SETID $stream g $pending ENTRIESREAD $index; XINFO STREAM $stream FULL;
        xinfo Groups $stream"""),
    "sort": patterns_in("""
        RPUSH $list $index $decimal; RPUSH {b}l 1 2; SADD $set $index; ZADD $zset $score $member; DEL $list;
        SET $weighed $index; SET $weighed $score PX $ttl; APPEND $weighed 1; HSET {b}f1 n $index; SORT $set;
        SORT $list $sort-option LIMIT $index $integer; SORT_RO $zset $sort-option BY $pattern;
        SORT_RO $list BY $pattern GET $pattern GET $pattern; SORT $set BY $pattern desc GET $pattern;
        SORT $list $sort-option GET $pattern STORE $key; SORT $zset ALPHA LIMIT 1 $index STORE $list"""),
    "generic": patterns_in("""
        DEL $key $key; UNLINK $key; EXISTS $key $key; EXPIRE $key $ttl; PEXPIRE $key $ttl; TTL $key;
        PEXPIRE $key $ttl $when; PEXPIREAT $key $time; PTTL $key; PERSIST $key; TYPE $key; RENAME $key $key;
        COPY $key $key; COPY $key $key REPLACE; COPY $key $key $when; MEMORY USAGE {b}none SAMPLES $index;
        HSCAN $hash 0 MATCH a COUNT 1000; HSCAN $hash 0 COUNT 1000 MATCH [b] NOVALUES; HSCAN $hash 0 $when;
        SSCAN $set 0 MATCH [a] COUNT 1000; SSCAN $set 0 TYPE set;
        OBJECT IDLETIME $key; OBJECT FREQ $key; OBJECT ENCODING $key; PING; PING $value; ECHO $value;
        SELECT 0; TIME; DBSIZE;
        EXPIRE $key $ttl $when; EXPIREAT $key $time $when; PEXPIREAT $key $time $when;
        TOUCH $key $key; EXPIRETIME $key; PEXPIRETIME $key; UNLINK $key $key; KEYS {b}h; KEYS *}z2;
        SCAN 0 MATCH {b}[n] COUNT 1000; SCAN 0 TYPE stream COUNT 1000 MATCH *x;
        EXPIRE $key 5 $value"""),
}

CONDITIONS = patterns_in("""
    MULTI; EXEC; EXEC; WATCH $key; WATCH $key; SELECT 1; SELECT 0; SWAPDB 0 1; FLUSHDB; HELLO 3; HELLO 2;
    MONITOR; CLIENT TRACKING ON; CLIENT TRACKING ON BCAST; CLIENT NO-TOUCH ON; CLIENT REPLY SKIP; READONLY;
    CLIENT PAUSE 3 WRITE; CLIENT PAUSE 3 ALL; RESET; AUTH reader secret; ACL SETUSER default -set; WAIT 0 0;
    CONFIG GET maxmemory*; LASTSAVE; SLOWLOG LEN; SLOWLOG GET 1; LATENCY LATEST;
    ACL SETUSER default +@all; CONFIG SET notify-keyspace-events KEA; CONFIG SET notify-keyspace-events Em;
    CONFIG SET notify-keyspace-events En; CONFIG SET slowlog-log-slower-than 0; CONFIG RESETSTAT;
    CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0; CONFIG SET maxmemory-policy allkeys-lru;
    CONFIG SET min-replicas-to-write 1; CONFIG SET min-replicas-to-write 0; CONFIG SET maxmemory-clients 9mb;
    CONFIG SET commandlog-request-larger-than 60; CONFIG SET commandlog-reply-larger-than 60;
    EVAL redis.call('INCR',KEYS[1]) 1 $string""")
"""These change what the compiled handlers may do."""


def command(rng: Random, patterns: list[str]) -> bytes:
    """One encoded command. A few have a wrong type of key, a wrong arity or an unusual spelling."""
    name, *words = rng.choice(patterns).split()
    arguments = [rng.choice([name, name, name.lower(), name.title()])]
    for word in words:
        is_any_key = word in KEYS and rng.random() < 0.05
        arguments.append(rng.choice(CHOICES.get("$key" if is_any_key else word, [word])))
    mistake = rng.random()
    if mistake < 0.02 and words:
        arguments.pop()
    elif mistake < 0.03 and all(map(str.isalnum, arguments)):
        return " ".join(arguments).encode() + b"\r\n"
    elif mistake < 0.04 and name != "SADD":
        arguments.append("1")
    return encode_command([argument.encode() for argument in arguments])
