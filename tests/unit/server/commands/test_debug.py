"""DEBUG and its subcommands."""

import pytest

from shoal.cluster.effects import LogLine
from shoal.node.resp.replies import Push
from shoal.node.resp.writer import encode
from tests.unit.server.client import World


def test_debug_is_disabled_by_default_and_can_be_limited_to_local_clients() -> None:
    assert World().client()("DEBUG", "DIGEST").startswith("ERR DEBUG command not allowed.")
    world = World(enable_debug_command="local")
    assert world.client()("DEBUG", "DIGEST") == "0" * 40
    assert world.client("10.0.0.9:1")("DEBUG", "DIGEST").startswith("ERR DEBUG command not allowed.")


@pytest.mark.parametrize(
    ("kind", "resp2", "resp3"),
    [
        ("string", b"$11\r\nHello World\r\n", b"$11\r\nHello World\r\n"),
        ("integer", b":12345\r\n", b":12345\r\n"),
        ("double", b"$5\r\n3.141\r\n", b",3.141\r\n"),
        ("null", b"$-1\r\n", b"_\r\n"),
        ("array", b"*3\r\n:0\r\n:1\r\n:2\r\n", b"*3\r\n:0\r\n:1\r\n:2\r\n"),
        ("set", b"*3\r\n:0\r\n:1\r\n:2\r\n", b"~3\r\n:0\r\n:1\r\n:2\r\n"),
        ("map", b"*6\r\n:0\r\n:0\r\n:1\r\n:1\r\n:2\r\n:0\r\n", b"%3\r\n:0\r\n#f\r\n:1\r\n#t\r\n:2\r\n#f\r\n"),
        ("true", b":1\r\n", b"#t\r\n"),
        (
            "attrib",
            b"$39\r\nSome real reply following the attribute\r\n",
            b"|1\r\n$14\r\nkey-popularity\r\n*2\r\n$7\r\nkey:123\r\n:90\r\n"
            b"$39\r\nSome real reply following the attribute\r\n",
        ),
    ],
)
def test_debug_protocol_returns_each_reply_type(kind: str, resp2: bytes, resp3: bytes) -> None:
    client = World(enable_debug_command="yes").client()
    for resp, expected in ((2, resp2), (3, resp3)):
        client.session.resp = resp
        client.server.receive(client.session, b"DEBUG PROTOCOL %b\r\n" % kind.encode())
        assert b"".join(client.session.out) == expected
        client.session.out.clear()


def test_a_push_goes_before_the_reply_and_only_to_resp3() -> None:
    client = World(enable_debug_command="yes").client()
    assert client("DEBUG", "PROTOCOL", "push") == "ERR RESP2 is not supported by this command"
    client.session.resp = 3
    client.server.receive(client.session, b"DEBUG PROTOCOL push\r\n")
    assert client.session.out[0] == encode(Push([b"server-cpu-usage", 42]), 3)


def test_reload_keeps_every_value_and_time_to_live() -> None:
    client = World(enable_debug_command="yes").client()
    client("DEBUG", "POPULATE", 100, "p", 30)
    client("HSET", "h", "f", "v")
    client("PEXPIRE", "h", 5000)
    client("SELECT", 2)
    client("ZADD", "z", "1.5", "m")
    before = client("DEBUG", "DIGEST")
    assert client("DEBUG", "RELOAD") == "OK"
    assert client("DEBUG", "DIGEST") == before
    assert client("ZSCORE", "z", "m") == "1.5"
    client("SELECT", 0)
    assert (client("DBSIZE"), client("PTTL", "h")) == (101, 5000)


def test_populate_leaves_existing_keys_alone() -> None:
    client = World(enable_debug_command="yes").client()
    client("SET", "key:1", "mine")
    client("DEBUG", "POPULATE", 3)
    assert client("MGET", "key:0", "key:1", "key:2") == ["value:0", "mine", "value:2"]


def test_expired_keys_stay_until_touched_while_active_expiry_is_off() -> None:
    world = World(enable_debug_command="yes")
    client = world.client()
    client("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    client("SET", "k", "v", "PX", 10)
    world.pass_time(100)
    assert client("DBSIZE") == 1
    client("DEBUG", "SET-ACTIVE-EXPIRE", 1)
    world.pass_time(100)
    assert client("DBSIZE") == 0


def test_small_debug_subcommands_reply_and_take_effect() -> None:
    world = World(enable_debug_command="yes")
    client = world.client()
    assert client("DEBUG", "ERROR", "MYCODE some words") == "MYCODE some words"
    client("DEBUG", "LOG", "hello")
    assert any(isinstance(effect, LogLine) and "hello" in effect.text for effect in world.server.effects)
    client("SET", "k", 12)
    assert " encoding:int " in client("DEBUG", "OBJECT", "k")
    assert client("DEBUG", "OBJECT", "none") == "ERR no such key"
    assert client("DEBUG", "STRINGMATCH-LEN", 20000, "a*a*a*a*a*b") == 0
    assert "unknown subcommand" in client("DEBUG", "NONSENSE")
    old = world.server.replication.history.replid
    client("DEBUG", "CHANGE-REPL-ID")
    assert world.server.replication.history.replid != old
