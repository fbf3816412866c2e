"""`shoal events`, and the observer on other servers and on nonsense."""

from __future__ import annotations

import json
import signal
from dataclasses import asdict
from math import inf

import hiredis
import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from shoal.cli.live.monitor import Monitor
from shoal.cli.network.addresses import parse_address
from shoal.cli.network.client import Credentials
from shoal.cli.observe.events import NodeEvent, parse_events
from shoal.cli.observe.observer import observing
from shoal.cli.observe.timeline import Coverage, Timeline
from shoal.cli.observe.traffic import ROUNDS_PER_SWEEP, SlotMeter, parse_hot_keys
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.state.changes import failed, joined
from shoal.cluster.state.history import Kind, Note
from tests.cli.conftest import shoal
from tests.cli.mock_server import mock_server, nodes_reply
from tests.observing.tools import running
from tests.processes.launcher import SHOAL
from tests.processes.nodes import running_cluster, wait_until
from tests.support.patience import DEADLINE_SECONDS
from tests.support.peers import REDIS88_SERVER, VALKEY9_SERVER, needs

VALKEY, REDIS = (
    pytest.param((str(path),), id=path.name, marks=needs(path)) for path in (VALKEY9_SERVER, REDIS88_SERVER)
)


@pytest.mark.processes
@pytest.mark.parametrize("server", [pytest.param(SHOAL, id="shoal"), VALKEY])
def test_following_prints_a_failover_once(tmp_path, server):
    output, notices = tmp_path / "out", tmp_path / "err"
    with (
        running_cluster(tmp_path, 1, 1, "--repl-diskless-sync-delay", "0", command=server) as (old, new),
        output.open("w") as out,
        notices.open("w") as err,
        running("events", old.address, "--follow", "--json", stdout=out, stderr=err) as follower,
    ):
        wait_until(lambda: "joined" in output.read_text() or "No past" in notices.read_text(), "it follows")
        new.ask("CLUSTER", "FAILOVER", "TAKEOVER")
        wait_until(lambda: f"became a replica of {new.address}" in output.read_text(), "the roles change")
        old.kill()
        wait_until(lambda: f"{old.address} does not answer." in notices.read_text(), "the seed is missed")
        new.ask("CLUSTER", "DELSLOTS", 5)
        wait_until(lambda: "have no owner [5]" in output.read_text(), "it continues")
        follower.send_signal(signal.SIGINT)
        assert follower.wait(DEADLINE_SECONDS) == 130
    events = [json.loads(line) for line in output.read_text().splitlines()]
    (failover,) = [event["text"] for event in events if event["kind"] == "failover"]
    assert failover == f"{new.address} took over from {old.address} [0-16383]"


@pytest.mark.processes
def test_the_command_takes_a_cursor(tmp_path):
    with running_cluster(tmp_path, 1) as (node,):
        events = [dict(zip(each[::2], each[1::2], strict=True)) for each in node.ask("CLUSTER", "EVENTS")]
        assert [event["slots"] for event in events if event["kind"] == "slots"] == ["0-16383"]
        assert [each[1] for each in node.ask("CLUSTER", "EVENTS", events[-2]["cursor"])] == [events[-1]["id"]]
        for arguments in (["x"], [1, 2]):
            with pytest.raises(hiredis.ReplyError):
                node.ask("CLUSTER", "EVENTS", *arguments)
        assert [len(shoal("events", node.address, "--last", count).lines) for count in (0, 1)] == [0, 1]


@pytest.mark.processes
@pytest.mark.parametrize("server", [VALKEY, REDIS])
async def test_traffic_of_other_servers(tmp_path, server):
    has_hot_keys = server == (str(REDIS88_SERVER),)
    with running_cluster(tmp_path, 1, command=server) as (node,):
        async with observing(parse_address(node.address), Credentials(), with_traffic=True) as observer:
            monitor = Monitor(observer)
            assert "cluster-slot-stats-enabled" in monitor.overview.slots_note
            assert "HOTKEYS" in monitor.overview.keys_note
        node.ask("CONFIG", "SET", "cluster-slot-stats-enabled", "cpu" if has_hot_keys else "yes")
        if has_hot_keys:
            node.ask("HOTKEYS", "START", "METRICS", 1, "CPU")
        async with observing(parse_address(node.address), Credentials(), with_traffic=True) as observer:
            monitor = Monitor(observer)
            node.ask("SETRANGE", "b", 5_000_000, "x")
            await monitor.update(inf)
    assert [slot.slot for slot in monitor.overview.hot_slots] == [3300]
    assert [key.name for key in monitor.overview.hot_keys] == ["b"] * has_hot_keys


async def test_a_sweep_finds_a_hot_slot_with_a_small_total(autojump_clock):
    async def ask(command):
        slots = range(command[-1]) if "ORDERBY" in command else range(command[-2], command[-1] + 1)
        return [
            [slot, [b"cpu-usec", 7 * int(trio.current_time()) if slot == 9000 else 10**9]] for slot in slots
        ]

    meter = SlotMeter(ask)
    for _ in range(ROUNDS_PER_SWEEP + 1):
        rates = await meter.measure(ALL_SLOTS, [])
        await trio.sleep(1)
    assert rates == {9000: 7}
    assert await meter.measure(1, []) == {}


def test_observers_are_merged_but_two_failures_stay_apart():
    timeline = Timeline()
    for observer, event_id, moment, reporters in [
        ("a", 1, 10, ""),
        ("a", 2, 13, ""),
        ("b", 7, 9, "ab"),
        ("b", 8, 14, ""),
    ] * 2:
        timeline.add(observer, NodeEvent(failed("x", reporters), moment, moment, event_id))
    assert [(event.time, event.note.text, event.observers) for event in timeline.events] == [
        (9, "x has failed, as reported by a, b", {"a": 1, "b": 7}),
        (13, "x has failed", {"a": 2, "b": 8}),
    ]


def test_what_a_new_or_restarted_node_learns_is_no_event():
    timeline, failover = Timeline(), Note(Kind.FAILOVER, "b", "b took over from a", 1)
    for observer, note, moment in [
        ("b", failover, 100),
        ("a", failover, 200),
        *(("new", joined(old), 300) for old in "ab"),
        ("a", joined("new"), 300),
        ("b", joined("new"), 330),  # the gossip was slow
    ]:
        timeline.add(observer, NodeEvent(note, moment, moment))

    def shown(now, **starts):
        timeline.hide_old_news({node: Coverage(at, now, {"a", "b", "new"}) for node, at in starts.items()})
        return [(event.time, event.note.text) for event in timeline.events]

    expected = [(100, "b took over from a"), (300, "new joined the cluster")]
    assert shown(400, a=199, b=0, new=299) == expected
    assert shown(600, a=500, b=500, new=299) == expected, "the restarts have not revived them"

    timeline.add("a", NodeEvent(Note(Kind.ROLE, "b", "b became a primary"), 601, 601))
    assert shown(602, a=500, b=500) == expected
    assert len(shown(603, a=500)) == 3, "b has died before it could confirm that"


NAMES = st.sampled_from(
    b"age-ms idle-ms slots text key qps tracking-active by-cpu-time-us nan 9-1 0-99999".split()
)
VALUES = st.recursive(st.none() | NAMES | st.integers(-(10**20), 10**20), st.lists, max_leaves=4)


@given(st.lists(st.tuples(NAMES, VALUES)))
def test_nonsense_yields_no_impossible_value(pairs):
    reply = [[b"kind", b"fail", *(part for pair in pairs for part in pair)], None]
    assert all(0 < event.first <= 1e9 and event.note.slots <= ALL_SLOTS for event in parse_events(reply, 1e9))
    assert all(abs(key.rate) < inf for key in parse_hot_keys(reply) or ())


@pytest.mark.parametrize("flags", ["myself,master", "myself,handshake", "myself,slave,noaddr"])
async def test_a_server_with_one_reply_to_everything_is_shown(flags):
    with mock_server(nodes_reply(f"{'a' * 40} :0@0 {flags} - 0 0 0 connected 0-5")) as address:
        async with observing(parse_address(address), Credentials(), with_traffic=True) as observer:
            document = json.loads(json.dumps(asdict(Monitor(observer).overview), allow_nan=False))
    assert [node["address"] for node in document["nodes"]] == [address]


@pytest.mark.processes
async def test_moving_keys_count_once_and_their_move_has_a_total(tmp_path):
    with running_cluster(tmp_path, 2) as (source, target):
        source.ask("MSET", *(word for number in range(400) for word in (f"{{b}}{number}", "x" * 2000)))
        route = ("SLOTSRANGE", 3300, 3300, "NODE", target.ask("CLUSTER", "MYID"))
        source.ask("CLUSTER", "MIGRATESLOTS", *route, "RATE", 5000)
        wait_until(lambda: "db0" in target.info("keyspace"), "the first keys arrive")
        async with observing(parse_address(source.address), Credentials(), with_traffic=True) as observer:
            overview = Monitor(observer).overview
    assert (overview.totals["Keys"], [node.keys for node in overview.nodes]) == (400, [400, 0])
    (move,) = overview.moves
    assert 0 < move.share < 1 and " kB of " in move.text
