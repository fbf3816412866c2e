"""`proto-max-bulk-len` limits the strings that commands build, and the bits that they address."""

import pytest

from shoal.node.resp.limits import LOWEST_MAX_BULK_BYTES, MAX_BULK_BYTES
from tests.unit.server.client import World

TOO_LONG = "ERR string exceeds maximum allowed size (proto-max-bulk-len)"
BAD_OFFSET = "ERR bit offset is not an integer or out of range"
LAST_BYTE = {
    "SETRANGE": lambda size: ("SETRANGE", "k", size - 1, "v"),
    "SETBIT": lambda size: ("SETBIT", "k", 8 * size - 8, 1),
    "GETBIT": lambda size: ("GETBIT", "k", 8 * size - 8),
    "BITFIELD": lambda size: ("BITFIELD", "k", "INCRBY", "u8", f"#{size - 1}", 1),
    "BITFIELD_RO": lambda size: ("BITFIELD_RO", "k", "GET", "u1", 8 * size - 8),
}
"""Commands that use the last byte of a string of some size."""


def client_with(limit):
    client = World().client()
    assert client("CONFIG", "SET", "proto-max-bulk-len", limit) == "OK"
    return client


@pytest.mark.parametrize("name", LAST_BYTE)
@pytest.mark.parametrize("limit", [LOWEST_MAX_BULK_BYTES, LOWEST_MAX_BULK_BYTES + 1000])
@pytest.mark.parametrize("stored", [0, 2 * LOWEST_MAX_BULK_BYTES])
def test_an_offset_ends_at_the_limit_even_inside_a_longer_string(name, limit, stored):
    client = World().client()
    client("SETRANGE", "k", stored, "v")
    client("CONFIG", "SET", "proto-max-bulk-len", limit)
    assert client(*LAST_BYTE[name](limit + 1)) == (TOO_LONG if name == "SETRANGE" else BAD_OFFSET)
    assert client("STRLEN", "k") == stored + 1
    assert isinstance(client(*LAST_BYTE[name](limit)), int | list)


def test_append_ends_at_the_limit_also_in_a_script():
    client = client_with(2 << 20)
    client("SETRANGE", "k", (2 << 20) - 2, "v")
    assert client("APPEND", "k", "vv") == TOO_LONG
    assert client("EVAL", "return redis.pcall('APPEND', 'k', 'vv')", 0) == TOO_LONG
    assert client("EVAL", "return redis.pcall('SETBIT', 'k', 2^24, 1)", 0) == BAD_OFFSET
    assert client("APPEND", "k", "v") == 2 << 20


def test_the_table_of_lcs_ends_at_the_limit():
    client = client_with(1 << 20)
    client("MSET", "a", "v" * 511, "b", "v" * 512)
    assert client("LCS", "a", "a", "LEN") == 511
    assert "proto-max-bulk-len" in client("LCS", "a", "b", "LEN")


def test_a_higher_limit_allows_higher_offsets():
    client = client_with(2 * MAX_BULK_BYTES)
    assert client(*LAST_BYTE["GETBIT"](2 * MAX_BULK_BYTES)) == 0
    assert client(*LAST_BYTE["BITFIELD_RO"](2 * MAX_BULK_BYTES)) == [0]


def test_a_string_that_no_system_can_hold_is_refused():
    client = client_with((1 << 63) - 1)
    assert client(*LAST_BYTE["SETRANGE"]((1 << 63) - 1)).startswith("OOM the system has no memory")
    assert client("EXISTS", "k") == 0
