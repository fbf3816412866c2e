"""The arguments of MIGRATE."""

from tests.unit.server.client import World


def test_an_empty_list_of_keys_moves_nothing() -> None:
    client = World().client()
    client("SET", "", "value")
    assert client("MIGRATE", "127.0.0.1", 1, "", 0, 10, "KEYS") == "NOKEY"
