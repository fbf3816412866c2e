"""The options of commands on sets and sorted sets leave them to the compiled handlers."""

from __future__ import annotations

import pytest

from shoal.node.dataset.types.sets import SetValue
from shoal.node.implementation import IS_COMPILED
from shoal.node.server.persistence.aof_state import AofMode
from tests.unit.implementations.handler_calls import encoded, run
from tests.unit.server.client import World

pytestmark = pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled implementation")


@pytest.mark.parametrize(
    "line",
    [
        "ZADD z XX GT CH 5 a; ZADD z NX INCR 1 a; ZADD z INCR 1.5e3 c; ZMSCORE z a x; ZMSCORE none a",
        "ZRANK z a WITHSCORE; ZREVRANK z x WITHSCORE; ZRANGE z (9 -Infinity LIMIT 0 1 BYSCORE REV WITHSCORES",
        "ZLEXCOUNT z - +; ZRANGE z + [a BYLEX REV LIMIT 1 1; ZRANGEBYLEX z (a +; ZREMRANGEBYLEX z [a (b",
        "SADD s a b c; SMISMEMBER s a x; SRANDMEMBER s; SMOVE s t a; SMOVE none t a; SPOP s 1; SPOP s 9",
        "ZMPOP 2 none z MAX COUNT 5; ZMPOP 1 z MIN; RPUSH l a; LMPOP 1 l LEFT",
        "GEOSEARCHSTORE d z FROMMEMBER a BYRADIUS 5 km STOREDIST; GEORADIUSBYMEMBER z a 5 km STORE d",
        "GEOADD g NX CH 10 50 a; GEOPOS g a x; GEOHASH g a x; GEODIST g a x; GEOPOS none a",
        "GEOSEARCH z BYRADIUS 5 km COUNT 1 ANY FROMMEMBER a; GEORADIUS none 10 50 5 km",
    ],
)
def test_options_and_missing_members_stay_compiled(line):
    client = World().client()
    client("ZADD", "z", 0, "a", 0, "b")
    assert run(client, line)[1] == []


@pytest.mark.parametrize("size", [20, 900])
def test_a_replica_removes_the_members_that_spop_has_drawn(size):
    world, members = World(), {f"m{number}" for number in range(size)}
    client = world.client()
    client("SADD", "s", *members)
    world.server.aof.record(AofMode.ON, recording=True)
    (popped, left, rest), in_python = run(client, "SPOP s 15; SCARD s; SPOP s 1000")
    assert (len(popped), left, sorted(popped + rest), in_python) == (15, size - 15, sorted(members), [])
    assert world.server.aof.take() == encoded(f"SELECT 0; SREM s {' '.join(popped)}; DEL s")


@pytest.mark.slow
@pytest.mark.parametrize("size", [3000, 40_000])
def test_an_intersection_of_indexed_sets_stops_at_its_limit(size):
    client = World().client()
    client.session.db.set(b"a", SetValue.of([b"%d" % number for number in range(size)]))
    client.session.db.set(b"b", SetValue.of([b"%d" % (100 * number) for number in range(size)]))
    lines = "SINTER a b; SINTERCARD 2 a b; SINTERCARD 2 b a LIMIT 7; SINTERCARD 2 a a LIMIT 1"
    (members, *counts), in_python = run(client, lines)
    assert sorted(map(int, members)) == list(range(0, size, 100))
    assert (counts, in_python) == ([size // 100, 7, 1], [])
