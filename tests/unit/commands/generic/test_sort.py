"""SORT with patterns, and the work that it does."""

import tracemalloc

import pytest

from shoal.node.commands.call import Call
from tests.unit.allocations import traced
from tests.unit.commands.client import Client
from tests.unit.server.client import World


@pytest.mark.parametrize("is_primary", [True, False])
def test_sort_does_not_see_expired_hash_fields(is_primary: bool) -> None:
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
    client.keyspace.owns_expiry = is_primary
    assert client("SORT_RO items ALPHA GET item:*->weight") == [b"1", None, None]
    assert client("SORT_RO items BY item:*->weight") == [b"b", b"c", b"a"]


def test_permissions_are_checked_once_for_all_patterns(monkeypatch: pytest.MonkeyPatch) -> None:
    checks = []
    monkeypatch.setattr(Call, "may_read_every_key", lambda *args: checks.append(args) or True)
    Client()("SORT items BY w* GET a* GET b* GET #")
    assert len(checks) == 1


@pytest.mark.slow
@pytest.mark.parametrize("fill", ["RPUSH items {0}", "ZADD items {0} {0}"])
def test_a_limit_without_sorting_reads_only_the_chosen_elements(fill: str) -> None:
    client = Client()
    for number in range(20_000):
        client(fill.format(number))
    client("SORT items BY nosort LIMIT 0 1")  # the first use generates code
    with traced():
        assert client("SORT items BY nosort LIMIT 5000 2 DESC") == [b"14999", b"14998"]
        _, peak_bytes = tracemalloc.get_traced_memory()
    assert peak_bytes < 50_000


def test_in_a_cluster_a_stored_result_of_patterns_is_propagated_as_a_list(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(Call, "is_clustered", True)
    client = Client()
    client("RPUSH {a}items 2 1")
    client("SET {a}name1 one")
    assert client("SORT {a}items GET {a}name* GET # STORE {a}stored") == 4
    assert client.sent == ["DEL {a}stored", "RPUSH {a}stored one 1  2"]


@pytest.mark.parametrize("has_monitors", [False, True], ids=["any handler", "in Python"])
@pytest.mark.parametrize(
    "ordered", [["-1", "", "1"], ["-0", "0", "2", "10"], ["01", "1", " 2", "3\0x"], ["1", "1.5", "inf"]]
)
def test_elements_sort_by_number_and_then_by_bytes(ordered, has_monitors):
    client = World().client()
    client.server.gates.has_monitors = has_monitors
    client("RPUSH", "list", *reversed(ordered))
    assert client("SORT", "list") == ordered
    client("RPUSH", "list", "1,2")
    assert client("SORT", "list") == "ERR One or more scores can't be converted into double"
