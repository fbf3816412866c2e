"""COMMAND and its subcommands."""

import pytest

from shoal.node.commands.registry import COMMANDS
from tests.unit.server.client import World


def test_the_whole_table_is_listed_and_counted() -> None:
    client = World().client()
    assert client("COMMAND", "COUNT") == len(client("COMMAND")) == len(COMMANDS)
    names = client("COMMAND", "LIST")
    assert {"get", "config", "config|get"} <= set(names)


def test_the_list_is_filtered_by_category_pattern_or_module() -> None:
    client = World().client()
    assert "lpush" in client("COMMAND", "LIST", "FILTERBY", "ACLCAT", "list")
    assert "get" not in client("COMMAND", "LIST", "FILTERBY", "ACLCAT", "list")
    assert set(client("COMMAND", "LIST", "FILTERBY", "PATTERN", "hm*")) == {"hmget", "hmset"}
    assert client("COMMAND", "LIST", "FILTERBY", "MODULE", "x") == []
    assert client("COMMAND", "LIST", "FILTERBY", "SIZE", "1") == "ERR syntax error"


def test_unknown_names_are_null_in_info_and_missing_in_docs() -> None:
    client = World().client()
    known, unknown, child = client("COMMAND", "INFO", "GET", "nothing", "config|get")
    assert (known[0], unknown, child[0]) == ("get", None, "config|get")
    assert client("COMMAND", "DOCS", "get", "nothing")[::2] == ["get"]


def test_getkeys_returns_the_keys_and_their_uses() -> None:
    client = World().client()
    assert client("COMMAND", "GETKEYS", "MSET", "a", 1, "b", 2) == ["a", "b"]
    assert client("COMMAND", "GETKEYS", "MEMORY", "USAGE", "k") == ["k"]
    assert client("COMMAND", "GETKEYSANDFLAGS", "LMOVE", "a", "b", "LEFT", "LEFT") == [
        ["a", ["RW", "access", "delete"]],
        ["b", ["RW", "insert"]],
    ]


@pytest.mark.parametrize(
    ("args", "error"),
    [
        (("nothing", "a"), "ERR Invalid command specified"),
        (("PING", "a"), "ERR The command has no key arguments"),
        (("GET", "a", "b"), "ERR Invalid number of arguments specified for command"),
        (("ZINTERSTORE", "dst", "many", "a"), "ERR Invalid arguments specified for command"),
    ],
)
def test_getkeys_rejects_an_invalid_command(args: tuple[str, ...], error: str) -> None:
    assert World().client()("COMMAND", "GETKEYS", *args) == error


def test_a_category_that_is_not_utf_8_matches_no_command() -> None:
    assert World().client()("COMMAND", "LIST", "FILTERBY", "ACLCAT", b"\xff") == []
