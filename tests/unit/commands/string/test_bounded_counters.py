"""INCREX as documented by Redis 8.8 and Valkey 9.2. No reference server in these tests has it."""

from __future__ import annotations

import pytest

from shoal.node.resp.replies import CommandError
from shoal.node.resp.writer import encode
from tests.unit.commands.client import Client

NOW = 1_700_000_000_000
LATER = NOW + 500_000
HIGHEST, LOWEST = (1 << 63) - 1, -(1 << 63)
BIG = "1e4932"


@pytest.fixture
def client() -> Client:
    client = Client()
    client.frozen_ms = NOW
    return client


WHOLE = [
    (None, "", [1, 1], "1"),
    (None, "BYINT -5", [-5, -5], "-5"),
    (10, "byint 5", [15, 5], "15"),
    (10, "BYINT 5 UBOUND 15", [15, 5], "15"),
    (10, "BYINT 5 UBOUND 12", [10, 0], "10"),
    (10, "BYINT 5 UBOUND 12 SATURATE", [12, 2], "12"),
    (10, "BYINT -5 LBOUND 8 SATURATE", [8, -2], "8"),
    (50, "BYINT 1 UBOUND 20 SATURATE", [20, -30], "20"),
    (50, "BYINT -5 UBOUND 20", [50, 0], "50"),
    (50, "BYINT -30 UBOUND 20", [20, -30], "20"),
    (10, "BYINT 0 LBOUND 20 SATURATE", [20, 10], "20"),
    (None, "UBOUND 0", [0, 0], None),
    (None, "UBOUND 0 SATURATE", [0, 0], "0"),
    (HIGHEST, "", [HIGHEST, 0], str(HIGHEST)),
    (HIGHEST - 7, "BYINT 10 SATURATE", [HIGHEST, 7], str(HIGHEST)),
    (LOWEST + 7, "BYINT -10 SATURATE", [LOWEST, -7], str(LOWEST)),
    (10, "NX", [10, 0], "10"),
    (None, "XX", [0, 0], None),
    (10, "XX", [11, 1], "11"),
]
FLOATING = [
    (None, "BYFLOAT 2.5", [b"2.5", b"2.5"], "2.5"),
    (1.5, "BYFLOAT -0.25", [b"1.25", b"-0.25"], "1.25"),
    (10, "BYFLOAT 5.5 UBOUND 12.5", [b"10", b"0"], "10"),
    (10, "BYFLOAT 5.5 UBOUND 12.5 SATURATE", [b"12.5", b"2.5"], "12.5"),
    (10, f"BYFLOAT {BIG} UBOUND 100 SATURATE", [b"100", b"90"], "100"),
    (10, "BYFLOAT 1 LBOUND -inf UBOUND inf", [b"11", b"1"], "11"),
    (10, "BYFLOAT 1 LBOUND inf UBOUND inf", [b"10", b"0"], "10"),
    (None, "XX BYFLOAT 1.5", [b"0", b"0"], None),
]


@pytest.mark.parametrize(("old", "options", "reply", "new"), [*WHOLE, *FLOATING])
def test_increx_returns_the_new_value_and_the_applied_increment(
    client: Client, old: float | None, options: str, reply: list[object], new: str | None
) -> None:
    if old is not None:
        client(f"SET k {old}")
    assert client(f"INCREX k {options}") == reply
    assert client("GET k") == (None if new is None else new.encode())


def test_floating_point_overflows_at_the_greatest_long_double(client: Client) -> None:
    client(f"SET k {BIG}")
    assert client(f"INCREX k BYFLOAT {BIG} EX 10")[1] == b"0"
    assert client("GET k") == BIG.encode()
    assert client("TTL k") == -1
    greatest, _ = client(f"INCREX k BYFLOAT {BIG} SATURATE")
    assert greatest.startswith(b"11897314953572317650212638530309702051690633222946242004403237338917")
    assert client("INCREX k BYFLOAT 0") == [greatest, b"0"]


def test_floats_are_doubles_in_resp3_and_strings_in_resp2(client: Client) -> None:
    reply = client("INCREX k BYFLOAT 2.5")
    assert encode(reply, 3) == b"*2\r\n,2.5\r\n,2.5\r\n"
    assert encode(reply, 2) == b"*2\r\n$3\r\n2.5\r\n$3\r\n2.5\r\n"


TIMES = [
    (f"SET k 1 PXAT {LATER}", "", LATER, "SET k 2 KEEPTTL"),
    (f"SET k 1 PXAT {LATER}", "EX 10", NOW + 10_000, f"SET k 2 PXAT {NOW + 10_000}"),
    (f"SET k 1 PXAT {LATER}", "EX 10 ENX", LATER, "SET k 2 KEEPTTL"),
    (f"SET k 1 PXAT {LATER}", "EXAT 100 ENX", LATER, "SET k 2 KEEPTTL"),
    (f"SET k 1 PXAT {LATER}", "PERSIST", -1, "SET k 2"),
    (f"SET k 1 PXAT {LATER}", "UBOUND 1 PX 5", LATER, None),
    ("SET k 1", "ENX PX 10", NOW + 10, f"SET k 2 PXAT {NOW + 10}"),
    ("SET k 1", "PERSIST", -1, "SET k 2"),
    ("SET k 1", "EXAT 100", -2, "DEL k"),
    ("DEL k", "EXAT 100", -2, None),
    ("DEL k", "EX 10 ENX UBOUND 5", NOW + 10_000, f"SET k 1 PXAT {NOW + 10_000}"),
]


@pytest.mark.parametrize(("before", "options", "expiry", "sent"), TIMES)
def test_the_expiry_changes_only_if_the_increment_is_applied(
    client: Client, before: str, options: str, expiry: int, sent: str | None
) -> None:
    client(before)
    client(f"INCREX k {options}")
    assert client.sent == ([] if sent is None else [sent])
    assert client("PEXPIRETIME k") == expiry


@pytest.mark.parametrize(
    ("line", "refusal"),
    {
        "INCREX k BYINT": "syntax error",
        "INCREX k BYINT 1 BYFLOAT 1": "syntax error",
        "INCREX k NX XX": "syntax error",
        "INCREX k NX NX": "syntax error",
        "INCREX k EX 10 EX 20": "syntax error",
        "INCREX k EX 10 PERSIST": "syntax error",
        "INCREX k ENX PERSIST": "syntax error",
        "INCREX k SATURATE SATURATE": "syntax error",
        "INCREX k BOGUS": "syntax error",
        "INCREX k ENX": "ENX flag requires an expiration",
        "INCREX k EX 0": "invalid expire time in 'increx' command",
        "INCREX k LBOUND 2 UBOUND 1": "LBOUND can't be greater than UBOUND",
        "INCREX k BYFLOAT 1 UBOUND -inf": "LBOUND can't be greater than UBOUND",
        "INCREX k BYINT x": "Increment is not an integer or out of range",
        "INCREX k UBOUND 1.5": "UBOUND is not an integer or out of range",
        "INCREX k BYFLOAT nan": "Increment is not a valid float",
        "INCREX k BYFLOAT inf": "BYFLOAT increment cannot be Infinity",
        "INCREX k BYFLOAT 1 LBOUND x": "LBOUND is not a valid float",
        f"INCREX k UBOUND {LOWEST} SATURATE": "applied increment would overflow",
        "INCREX k BYFLOAT 1 LBOUND inf UBOUND inf SATURATE": "applied increment would be Infinity",
        "INCREX text": "value is not an integer or out of range",
        "INCREX text EXAT 1": "value is not an integer or out of range",
        "INCREX infinite BYFLOAT 1": "value cannot be Infinity",
        "INCREX list EXAT 1": "WRONGTYPE",
    }.items(),
)
def test_a_rejected_command_changes_nothing(client: Client, line: str, refusal: str) -> None:
    client("MSET k 10 text abc infinite inf")
    client("RPUSH list a")
    with pytest.raises(CommandError, match=refusal):
        client(line)
    assert client.sent == []
    assert client("MGET k text infinite") == [b"10", b"abc", b"inf"]
    assert client("EXISTS list") == 1
