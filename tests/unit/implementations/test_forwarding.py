"""The usual commands of a plain client stay in compiled code, on its proxy and on their owner."""

from __future__ import annotations

import pytest

from shoal.node.implementation import IS_COMPILED
from shoal.node.server.dispatch import Dispatcher
from tests.sim.plain.plain_cluster import PlainCluster

pytestmark = pytest.mark.skipif(not IS_COMPILED, reason="needs the compiled implementation")

USUAL = """SET s v EX 100; GET s; INCR n; EXPIRE n 100; TTL n; EXISTS s; HSET h f v; HGETALL h; LPUSH l a;
    RPOP l; SADD m a; SMEMBERS m; ZADD z 1 a; ZRANGE z 0 -1; XADD x * f v; MGET {t}1 {t}2; DEL {t}1 {t}2;
    MSET a 1 b 2; MGET a b c; DEL a b; MULTI; INCR n; EXPIRE n 9; EXEC; EVAL return(1) 1 s"""
INTERRUPTIONS = ["PING", "WATCH s; MULTI; GET s; EXEC", "BLPOP l 0.001", "EVAL return(2) 0", "NOSUCH"]


@pytest.fixture
def in_python(monkeypatch):
    """The commands that the compiled loop of any node has left to Python."""
    names, execute = [], Dispatcher.execute

    def noting(self, session, argv):
        if session.is_plain:
            names.append(argv[0].decode())
        execute(self, session, argv)

    monkeypatch.setattr(Dispatcher, "execute", noting)
    return names


@pytest.mark.slow
@pytest.mark.parametrize("database", [0, 1])
@pytest.mark.parametrize("opening", ["HELLO 2", "HELLO 3", "AUTH ann any"])
def test_they_do_once_the_links_are_open_and_again_after_other_commands(in_python, database, opening):
    cluster = PlainCluster(replicas=0, cluster_plain_split_transactions=True)
    cluster.ask(cluster.entry, "ACL", "SETUSER", "ann", "on", "nopass", "~?", "~{t}*", "+@all", "-@dangerous")
    client = cluster.plain(database)
    client.pipeline(opening, *USUAL.split(";") * 20)  # this also widens its window
    assert "SET" in in_python  # it has opened a link
    for lines in INTERRUPTIONS:
        client.pipeline(*lines.split(";"))
        in_python.clear()
        assert client.pipeline(*USUAL.split(";") * 5)[:2] == ["OK", "v"]
        assert in_python == [], lines


@pytest.mark.parametrize("database", [0, 1])
def test_a_watched_transaction_does_and_notices_a_change_or_a_lost_watch(in_python, database):
    cluster = PlainCluster()
    client = cluster.plain(database)
    other = cluster.plain(database)
    owner = cluster.home(database) if database else cluster.owner("n")

    def fail_over():
        cluster.fail_over(owner)
        other("DEL", "{n}other")  # a successor's first write waits in Python

    for interference, result, value in (
        (lambda: None, [1], "1"),
        (lambda: other("SET", "n", 5), None, "5"),
        (fail_over, None, "5"),
        (lambda: None, [6], "6"),
    ):
        client("WATCH", "n")
        interference()
        in_python.clear()
        assert client.pipeline("MULTI", "INCR n", "EXEC", "GET n") == ["OK", "QUEUED", result, value]
        assert "INCR" not in in_python
        assert result is None or "EXEC" not in in_python  # a primary aborts a transaction in Python


def test_a_subscription_does_on_the_primary(in_python):
    client = PlainCluster(replicas=0).plain(1)
    client("SUBSCRIBE", "news")
    in_python.clear()
    assert client("SUBSCRIBE", "result") == ["subscribe", "result", 2]
    assert in_python == ["SUBSCRIBE"]  # on the proxy


def test_in_a_whole_database_they_do_with_keys_in_several_slots(in_python):
    client = PlainCluster(replicas=0).plain(1)
    client("GET", "a")
    in_python.clear()
    lines = ("MSET a 1 b 2", "MGET a b", "RPUSH l x", "LMOVE l m LEFT LEFT", "DEL a b m")
    assert client.pipeline(*lines) == ["OK", ["1", "2"], 1, "x", 3]
    assert in_python == []


@pytest.mark.parametrize("database", [0, 1])
def test_messages_and_cached_scripts_do(in_python, database):
    client = PlainCluster(replicas=0).plain(database)
    lines = ["PUBLISH news a", "PUBLISH news b", f"EVALSHA {client('SCRIPT', 'LOAD', 'return 7')} 0"]
    client.pipeline(*lines)
    in_python.clear()
    assert client.pipeline(*lines) == [0, 0, 7] and in_python == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "line", ["BRPOP q 0.01", "BLMOVE q p LEFT LEFT 0.01", "BZPOPMIN z 0.01", "XREAD STREAMS s 0"]
)
def test_blocking_commands_do(in_python, line):
    client = PlainCluster(replicas=0).plain(1)
    client.pipeline(line)
    in_python.clear()
    assert client.pipeline(line) == [None] and in_python == []
