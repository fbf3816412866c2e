"""Stream behavior that the differential tests do not cover: time, replicas, snapshots and sizes."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from shoal.node.dataset.dataset_check import check_dataset
from shoal.node.dataset.eviction.last_access import AccessInfo
from shoal.node.dataset.snapshot import SnapshotIterator
from shoal.node.dataset.types.sizes import value_bytes
from shoal.node.dataset.types.stream_append import NodeLimits
from shoal.node.dataset.types.values import Value
from shoal.node.resp.replies import CommandError
from tests.unit.commands.client import Client
from tests.unit.samples import plain
from tests.unit.server.client import World

NOW = 1_700_000_000_000


@pytest.fixture
def client() -> Client:
    client = Client()
    client.frozen_ms = NOW
    return client


def test_ids_increase_even_if_the_clock_goes_back(client: Client) -> None:
    assert client("XADD s * f 1") == b"%d-0" % NOW
    assert client("XADD s * f 2") == b"%d-1" % NOW
    client.frozen_ms = NOW - 5000
    assert client("XADD s * f 3") == b"%d-2" % NOW
    client.frozen_ms = NOW + 1
    assert client("XADD s * f 4") == b"%d-0" % (NOW + 1)
    assert client.sent == [f"XADD s {NOW + 1}-0 f 4"]


def test_an_approximate_trim_stops_after_a_hundred_nodes(client: Client) -> None:
    client.call.encoding_limits.stream_nodes = NodeLimits(max_entries=2)
    for number in range(1, 301):
        client(f"XADD s {number} f 1")
    assert client("XTRIM s MAXLEN ~ 1") == 200
    assert client.sent == ["XTRIM s MAXLEN = 100"]
    assert client("XTRIM s MAXLEN ~ 1 LIMIT 0") == 98
    assert client("XTRIM s MAXLEN ~ 0 LIMIT 1") == 0


@pytest.mark.slow
def test_an_approximate_trim_is_bounded_without_a_node_entry_limit(client: Client) -> None:
    client.call.encoding_limits.stream_nodes = NodeLimits(max_bytes=1, max_entries=0)
    for number in range(1, 10_102):
        client(f"XADD s {number} f 1")
    assert client("XTRIM s MAXLEN ~ 1") == 10_000


def test_only_a_replayed_exact_trim_may_have_a_limit(client: Client) -> None:
    for number in range(1, 5):
        client(f"XADD s {number} f 1")
    with pytest.raises(CommandError, match="LIMIT cannot be used without the special ~ option"):
        client("XTRIM s MAXLEN = 2 LIMIT 1")
    client.keyspace.is_replaying = True
    assert client("XTRIM s MAXLEN = 2 LIMIT 1") == 2


def test_only_idle_entries_are_claimed_and_listed(client: Client) -> None:
    client("XADD s 1 f 1")
    client("XADD s 2 f 1")
    client("XGROUP CREATE s g 0")
    client("XREADGROUP GROUP g a COUNT 1 STREAMS s >")
    client.frozen_ms = NOW + 100
    client("XREADGROUP GROUP g a STREAMS s >")
    assert client("XPENDING s g IDLE 100 - + 10") == [[b"1-0", b"a", 100, 1]]
    assert client("XINFO CONSUMERS s g") == [{b"name": b"a", b"pending": 2, b"idle": 0, b"inactive": 0}]
    assert client("XCLAIM s g b 101 1 2") == []
    assert client("XCLAIM s g b 100 1 2 JUSTID") == [b"1-0"]
    client.frozen_ms = NOW + 250
    assert client("XAUTOCLAIM s g c 200 0 JUSTID") == [b"0-0", [], []]
    assert client("XAUTOCLAIM s g c 150 0 COUNT 1 JUSTID") == [b"2-0", [b"1-0"], []]


def test_xautoclaim_bounds_its_scan_and_returns_a_cursor(client: Client) -> None:
    for number in range(1, 31):
        client(f"XADD s {number} f 1")
    client("XGROUP CREATE s g 0")
    client("XREADGROUP GROUP g a STREAMS s >")
    assert client("XAUTOCLAIM s g b 1000 0 COUNT 2") == [b"21-0", [], []]


def value_of(client: Client) -> Value:
    value = client.call.db.peek(b"s")
    assert value is not None
    return value


class RecordingSink:
    """A snapshot sink that records the values it receives."""

    def __init__(self) -> None:
        self.values: dict[bytes, object] = {}

    def add(self, database: int, key: bytes, value: Value, expiry_ms: int | None, usage: AccessInfo) -> int:
        self.values[key] = plain(value)
        return 1

    def add_in_pieces(
        self, database: int, key: bytes, value: Value, expiry_ms: int | None, usage: AccessInfo
    ) -> Iterator[int]:
        yield self.add(database, key, value, expiry_ms, usage)


@pytest.mark.parametrize(
    "command",
    [
        "XADD s 9 f 1",
        "XDEL s 1",
        "XTRIM s MAXLEN 1",
        "XSETID s 10",
        "XGROUP CREATE s h 0",
        "XGROUP SETID s g 0",
        "XGROUP DESTROY s g",
        "XGROUP CREATECONSUMER s g b",
        "XGROUP DELCONSUMER s g a",
        "XREADGROUP GROUP g a STREAMS s >",
        "XREADGROUP GROUP g a STREAMS s 0",
        "XACK s g 1",
        "XCLAIM s g b 0 1",
        "XAUTOCLAIM s g b 0 0",
    ],
)
def test_a_snapshot_keeps_the_stream_as_it_was(client: Client, command: str) -> None:
    for line in ("XADD s 1 f 1", "XADD s 2 f 1", "XADD s 3 f 1", "XGROUP CREATE s g 0"):
        client(line)
    client("XREADGROUP GROUP g a COUNT 2 STREAMS s >")
    client.frozen_ms = NOW + 1
    before, sink = plain(value_of(client)), RecordingSink()
    snapshot = SnapshotIterator(client.keyspace, sink)
    client(command)
    while not snapshot.step(1000):
        pass
    assert sink.values == {b"s": before}
    assert plain(value_of(client)) != before


def test_memory_usage_grows_with_entries_and_pending_entries(client: Client) -> None:
    sizes = []
    for step in range(3):
        if step == 2:
            client("XGROUP CREATE s g 0")
            client("XREADGROUP GROUP g a STREAMS s >")
        else:
            for number in range(1, 1001):
                client(f"XADD s {step * 1000 + number} f {number}")
        sizes.append(value_bytes(value_of(client)))
    assert 10_000 < sizes[0] < 40_000
    assert 1.9 * sizes[0] < sizes[1] < 2.1 * sizes[0]
    assert sizes[2] > sizes[1] + 2000 * 100


def test_a_group_cannot_have_read_more_entries_than_were_added(client: Client) -> None:
    client("XADD s 1 f 1")
    client("XADD s 2 f 1")
    for subcommand in ("CREATE", "SETID"):
        client(f"XGROUP {subcommand} s g 2 ENTRIESREAD 5")
        (group,) = client("XINFO GROUPS s")
        assert (group[b"entries-read"], group[b"lag"]) == (2, 0)


def test_an_ordinary_stream_reports_the_default_limits_of_producers(client: Client) -> None:
    client("XADD s 1 f 1")
    assert client("XINFO STREAM s")[b"idmp-duration"] == 100


def test_a_copy_keeps_the_seen_and_active_times_of_consumers(client: Client) -> None:
    client("XADD s 1 f 1")
    client("XGROUP CREATE s g 0")
    client("XREADGROUP GROUP g a STREAMS s >")
    client("XGROUP CREATECONSUMER s g idle")
    client("COPY s t")
    client.frozen_ms = NOW + 100
    assert client("XINFO STREAM t FULL") == client("XINFO STREAM s FULL")
    assert [about[b"inactive"] for about in client("XINFO CONSUMERS t g")] == [100, -1]


@pytest.mark.parametrize("is_replaying", [False, True])
def test_only_a_replay_may_claim_with_a_time_in_the_future(client, is_replaying):
    client("XADD s 1 f 1")
    client("XGROUP CREATE s g 0")
    client("XREADGROUP GROUP g c STREAMS s >")
    client.keyspace.is_replaying, later_ms = is_replaying, NOW + 3
    client(f"XCLAIM s g c 0 1 TIME {later_ms}")
    assert (str(later_ms) in str(client("XINFO STREAM s FULL"))) == is_replaying


@pytest.mark.parametrize(
    "trim", ["XTRIM a MINID 4", "XTRIM a MINID 4 ACKED", "XADD a MINID 4 9 f v", "XADD a ACKED MINID 4 9 f v"]
)
def test_a_trim_that_frees_only_an_empty_node_is_counted(trim: str) -> None:
    node = World(stream_node_max_entries=3).client()
    for line in (*(f"XADD a {number} f v" for number in range(1, 6)), "XDEL a 3", "XTRIM a MINID 3", trim):
        node(*line.split())
    check_dataset(node.server.keyspace)
