"""SORT with patterns that refer to hash fields."""

import pytest

from shoal.node.dataset.expiry_mode import ExpiryMode
from tests.unit.commands.client import Client


@pytest.mark.parametrize("mode", [ExpiryMode.DELETE, ExpiryMode.HIDE])
def test_sort_does_not_see_expired_hash_fields(mode: ExpiryMode) -> None:
    client = Client()
    client.frozen_ms = 1000
    client("RPUSH items a b c")
    client("HSET item:a weight 1")
    client("HSET item:b weight 2 name kept")
    client("HSET item:c weight 3")
    for key in ("item:b", "item:c"):
        client(f"HPEXPIRE {key} 5 FIELDS 1 weight")
    assert client("SORT_RO items BY item:*->weight") == [b"a", b"b", b"c"]

    client.frozen_ms = 2000
    client.keyspace.expiry_mode = mode
    assert client("SORT_RO items ALPHA GET item:*->weight") == [b"1", None, None]
    assert client("SORT_RO items BY item:*->weight") == [b"b", b"c", b"a"]
