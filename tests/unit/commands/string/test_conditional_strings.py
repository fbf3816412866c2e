"""The conditions of SET and DELEX as Redis documents them. No reference server in these tests has them."""

from __future__ import annotations

import pytest

from shoal.node.resp.replies import CommandError
from tests.unit.commands.client import Client
from tests.unit.server.client import World

HELLO_DIGEST = "9555e8555c62dcfd"
ZEROS = "0" * 16


@pytest.fixture
def client() -> Client:
    client = Client()
    client("SET k hello")
    client("RPUSH list element")
    return client


def test_a_digest_is_the_xxh3_hash_in_sixteen_digits(client: Client) -> None:
    assert client("DIGEST k") == HELLO_DIGEST.encode()
    client.run("SET", "k", "")
    assert client("DIGEST k") == b"2d06800538d394c2"
    client("APPEND k hel")
    client("APPEND k lo")
    assert client("DIGEST k") == HELLO_DIGEST.encode()
    assert client("DIGEST none") is None
    with pytest.raises(CommandError, match="WRONGTYPE"):
        client("DIGEST list")


CONDITIONS = {
    "IFEQ hello": True,
    "ifeq Hello": False,
    "IFNE hello": False,
    "IFNE other": True,
    f"IFDEQ {HELLO_DIGEST}": True,
    f"IFDEQ {HELLO_DIGEST.upper()}": True,
    f"IFDEQ {ZEROS}": False,
    f"IFDNE {HELLO_DIGEST}": False,
    f"IfDnE {ZEROS}": True,
}


@pytest.mark.parametrize(("condition", "holds"), CONDITIONS.items())
def test_a_string_is_set_or_deleted_only_if_the_condition_holds(
    client: Client, condition: str, holds: bool
) -> None:
    assert bool(client(f"SET k new {condition}")) is holds
    assert client("GET k") == (b"new" if holds else b"hello")
    client("SET k hello")
    assert client(f"SET k new {condition} GET") == b"hello"
    client("SET k hello")
    assert client(f"DELEX k {condition}") == int(holds)
    assert client("EXISTS k") == int(not holds)


def test_a_key_that_does_not_exist_differs_from_everything(client: Client) -> None:
    for condition in ("IFEQ x", f"IFDEQ {ZEROS}"):
        assert client(f"SET none new {condition}") is None
    for condition in ("IFNE x", f"IFDNE {ZEROS}"):
        assert client(f"DELEX none {condition}") == 0
        assert client(f"SET none new {condition}") is not None
        assert client("DELEX none") == 1


@pytest.mark.parametrize(
    ("line", "refusal"),
    {
        "SET k new IFEQ": "syntax error",
        "SET k new IFNE x IFEQ x": "syntax error",
        "SET k new NX IFNE x": "syntax error",
        "SET k new IFNE x XX": "syntax error",
        "SET k new IFDEQ 123": "exactly 16 hexadecimal characters",
        f"SET k new IFDNE 0{ZEROS}": "exactly 16 hexadecimal characters",
        "SET list new IFNE x": "WRONGTYPE",
        "DELEX list IFNE x": "should be of string type",
        "DELEX k IFXX hello": "Invalid condition",
        "DELEX k IFEQ": "wrong number of arguments",
        "DELEX k IFEQ hello x": "wrong number of arguments",
    }.items(),
)
def test_a_rejected_command_changes_nothing(client: Client, line: str, refusal: str) -> None:
    with pytest.raises(CommandError, match=refusal):
        client(line)
    assert client.sent == []
    assert client("GET k") == b"hello"


def test_comparing_requires_read_permission() -> None:
    admin = World().client()
    admin("SET", "k", "secret")
    admin("ACL", "SETUSER", "writer", "on", "nopass", "+@all", "%W~*")
    admin("AUTH", "writer", "any")
    for line in (("SET", "k", "x", "IFEQ", "secret"), ("DELEX", "k", "IFNE", "x")):
        assert admin(*line).startswith("NOPERM"), line
    assert admin("SET", "k", "x") == "OK"
    assert admin("DELEX", "k") == 1
