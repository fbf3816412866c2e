"""What the live views and the diagnosis make of staged reports."""

from __future__ import annotations

import json
from collections import Counter
from urllib.request import ProxyHandler, build_opener

import pytest
from rich.console import Console

from shoal.cli.live.monitor import HISTORY_ROUNDS
from shoal.cli.live.overview import Plan
from shoal.cli.live.screen import Screen
from shoal.cli.live.selection import Selection
from shoal.cli.observe.activity import Activity, Counts, difference, parse_counts, percentile
from shoal.cli.observe.events import NodeEvent
from shoal.cli.observe.slow_log import SlowLog
from shoal.cli.observe.traffic import KeyMeter
from shoal.cli.topology.migrations import Migration
from shoal.cli.topology.move_progress import Progress, RunningPlan
from shoal.cluster.state.history import Kind, Note
from shoal.support.releases import TOOL_NAME
from tests.observing.staged import Stage, serving


@pytest.fixture
def stage():
    return Stage(shards=2)


def summaries(items) -> list[str]:
    return [item.summary for item in items]


def hand_over(stage: Stage, count: int) -> None:
    """The second primary gets the last slots of the first."""
    stage.change(0, ranges=((0, 8191 - count),))
    stage.change(1, ranges=((8192 - count, 16383),))


def test_a_slow_target_does_not_make_moved_slots_look_ownerless(stage):
    stage.play()
    stage.late = {1}
    hand_over(stage, 100)
    for _ in range(4):
        overview = stage.play()
        assert stage.poll.uncovered
        assert (overview.state, overview.problems, overview.serving) == ("checking", [], 16384)
    assert (overview.nodes[0].state, overview.nodes[0].ops) == ("slow to answer", None)


@pytest.mark.parametrize("late", [0, 1])
def test_keys_count_once_if_only_one_end_has_reported_their_handoff(stage, late):
    source, target = (line.id for line in stage.lines[:2])
    stage.migrations = [Migration("job", 1 << 8191, source, target, "snapshotting", "", 0, 0)]
    stage.play()
    stage.late = {late}
    hand_over(stage, 1)
    stage.keys[:2] = 700, 1300
    assert stage.play().totals["Keys"] == 2000


def test_slots_that_stay_ownerless_are_reported(stage):
    stage.change(0, ranges=((0, 8000),))
    overview = stage.play(2)
    assert (summaries(overview.problems), overview.serving) == (["No node owns slots 8001-8191."], 16193)


def test_a_peer_that_is_slow_to_see_a_death_does_not_make_it_a_wrong_address(stage):
    stage.play()
    stage.late = {1}
    stage.fail(2)
    assert stage.play(3).problems == []
    stage.late = set()
    assert summaries(stage.play().problems) == [f"{stage.address(2)} is down: its process is not running."]


def test_a_node_that_has_just_returned_is_not_said_to_be_blocked(stage):
    stage.fail(2)
    stage.play(2)
    stage.down.clear()  # its peers still wait for the answer to an old ping
    assert stage.play().problems == []
    assert "is blocked" in stage.play().problems[0].summary


def test_an_open_slot_is_a_problem_only_once_the_reshard_has_stopped(stage):
    stage.calls["migrate"] = 5
    stage.change(0, migrating=((5, stage.lines[1].id),))
    stage.play()
    hand_over(stage, 300)
    overview = stage.play(15)
    assert overview.problems == []
    assert "(key by key). 300 slots done in" in overview.moves[0].text
    del stage.calls["migrate"]
    assert "is still open" in stage.play(12).problems[0].summary


@pytest.mark.parametrize("code", ["MOVED", "CROSSSLOT"])
def test_a_client_that_keeps_being_refused_gets_advice(stage, code):
    stage.errors[code], stage.calls["cluster|nodes"] = 4, 1  # another monitor is no cluster client
    overview = stage.play(4)
    assert (overview.state, summaries(overview.cautions)) == ("healthy", [f"A client keeps getting {code}."])
    assert "--single-shard" in overview.cautions[0].advice
    assert [(each.code, each.count) for each in overview.error_replies] == [(code, 32)]
    stage.errors.clear()
    assert stage.play(20).cautions == []


@pytest.mark.slow
@pytest.mark.parametrize("excuse", ["one burst", "reloads", "reshard", "failover", "dead owner"])
def test_a_cluster_client_may_get_moved(stage, excuse):
    stage.errors["MOVED"] = 50
    if excuse == "one burst":
        stage.play()
        stage.errors.clear()
    elif excuse == "reloads":
        stage.calls["cluster|slots"] = 10
    elif excuse == "reshard":
        hand_over(stage, 1)
    elif excuse == "failover":
        old, new = stage.lines[0], stage.lines[2]
        stage.change(0, flags=new.flags, primary_id=new.id, ranges=())
        stage.change(2, flags=old.flags, primary_id=None, ranges=old.ranges, config_epoch=9)
    else:
        stage.down.add(0)
    assert [each for _ in range(70 if excuse == "one burst" else 30) for each in stage.play().cautions] == []


def test_a_shard_that_has_lost_its_replica_gets_a_warning(stage):
    assert stage.play(2).cautions == []
    stage.fail(3)
    overview = stage.play(2)
    assert summaries(overview.cautions) == [f"{stage.address(1)} has no working replica."]
    assert "slots 8192-16383" in overview.cautions[0].evidence[0]
    assert overview.nodes[0].address == str(stage.address(3))


def test_a_total_is_whole_or_marked_or_unknown(stage):
    assert stage.monitor.overview.total_texts["Commands/s"] == "unknown"
    overview = stage.play()
    assert (overview.total_texts["Keys"], overview.total_texts["Commands/s"], overview.gaps) == (
        "2,000",
        "2,000",
        {},
    )
    assert (overview.totals["Keys"], overview.totals["Nodes up"], overview.totals["Hit rate"]) == (
        2000,
        4,
        None,
    )
    stage.fail(0)
    overview = stage.play()
    assert (overview.total_texts["Keys"], overview.gaps["Keys"]) == ("1,000", f"without {stage.address(0)}")
    assert stage.monitor.history[-1].is_partial
    stage.down = {0, 1, 2, 3}
    totals = stage.play().total_texts
    assert totals.pop("Nodes up") == "0 of 4"
    assert set(totals.values()) == {"unknown"}


def test_a_stopped_cluster_is_never_healthy_and_has_one_problem(stage):
    assert stage.play().state == "healthy"
    stage.down = {1, 2, 3}
    assert stage.play().state == "checking"
    stage.down.add(0)
    overview = stage.play(3)
    assert summaries(overview.problems) == ["No node answers."]
    assert len(overview.problems[0].evidence) == 4
    assert overview.keys_note == overview.slots_note == "Unknown, because no primary answers."
    assert not any("None right now" in line for line in drawn(overview, Selection(page="slow"), 24))


def test_a_reshard_shows_its_total_and_the_time_left(stage):
    stage.plans = [RunningPlan(3, 10, Progress(2**20, 4 * 2**20, 30), rate_limit=2**10)]
    overview = stage.play()
    text = "Moved 3 of 10 slots, 1.0 MB of 4.0 MB (25%), about 30 s left, at most 1.0 kB/s"
    assert overview.plans == [Plan(text, 0.25)]
    assert text in drawn(overview, Selection(), 24)


def test_moving_slots_is_no_load(stage):
    stage.calls.update({"cluster|countkeysinslot": 5000, "migrate": 100, "cluster|slots": 5})
    assert stage.play().totals["Commands/s"] == 2 * 1005


def test_votes_do_not_push_out_their_failover(stage):
    notes = [
        Note(Kind.FAILOVER, "a", "a took over"),
        *(Note(Kind.VOTE, "a", f"vote {n}") for n in range(300)),
    ]
    for moment, note in enumerate(notes):
        stage.timeline.add("b", NodeEvent(note, moment, moment))
    assert [event.text for event in stage.play().events if not event.is_detail] == ["a took over"]


def drawn(overview, selection, height):
    console = Console(width=80, height=height)
    lines = console.render_lines(Screen(overview, selection, 80).frame(height))
    return ["".join(segment.text for segment in line).strip() for line in lines]


def test_top_has_the_heading_of_the_events_only_above_an_event(stage):
    node = stage.lines[0].id
    stage.timeline.add(node, NodeEvent(Note(Kind.FAILOVER, node, "took over"), 1, 1))
    overview = stage.play()
    frames = [drawn(overview, Selection(), height) for height in range(10, 25)]
    for lines in frames:
        assert ("Events" in lines) == any("took over" in line for line in lines), lines
    assert "Events" not in frames[0] and any(lines[-3] == "Events" for lines in frames)


def test_a_question_mark_lists_the_keys_of_top(stage):
    overview, selection = stage.play(), Selection()
    assert "? keys" in drawn(overview, selection, 24)[-1]
    selection.press("?", overview)
    assert any(line.endswith("Reverse the order") for line in drawn(overview, selection, 24))


async def test_the_slow_log_leaves_out_the_polls_of_other_shoal_commands():
    sent = [
        ("INFO replication", TOOL_NAME),
        ("CLUSTER SHARDS", TOOL_NAME),
        ("MIGRATE", TOOL_NAME),
        ("INFO", "app"),
    ]
    entries = [
        [number, 1, 20_000, command.encode().split(), b"127.0.0.1:1", name.encode()]
        for number, (command, name) in enumerate(sent)
    ]

    async def ask(command):
        return entries[::-1][: command[2]]

    assert [each.command for each in await SlowLog(ask).read(own=())] == ["INFO", "MIGRATE"]


def test_a_key_in_an_event_is_a_stored_value(stage):
    note = Note(Kind.MIGRATION, "a", f"a gave up a migration: cannot load the key {b'private'!r}: too new")
    stage.timeline.add("b", NodeEvent(note, 1, 1))
    overview = stage.play()
    assert "private" in str(overview) and "private" not in str(overview.without_values())


def test_the_history_is_bounded_and_the_state_does_not_grow_with_it(stage):
    def fetch(path: str):
        with build_opener(ProxyHandler({})).open(url + path) as response:
            return json.load(response)

    stage.monitor.history.extend([stage.monitor.history[0]] * 2 * HISTORY_ROUNDS)
    stage.play()
    with serving(stage.monitor) as url:
        state, history = fetch("state"), fetch("history")
    assert len(history["samples"]) == 3600
    assert state["samples"] == history["samples"][-15:]
    assert dict(zip(history["columns"], state["samples"][-1], strict=True))["commands"] == 2000


def test_a_key_is_hot_only_with_several_samples_in_several_windows():
    def measure(**rates: int) -> dict[bytes, float]:
        reply = [[b"key", key.encode(), b"db", 0, b"qps", rate] for key, rate in rates.items()]
        return {key.name: key.rate for key in meter.measure(reply, {})}

    meter = KeyMeter()
    assert measure(hot=400, once=1600, rare=100) == {}
    assert measure(hot=400, once=1600, rare=100) == {}, "the same window was read twice"
    assert measure(hot=600, rare=100) == {b"hot": 500}
    assert [measure() for _ in range(3)][-1] == {}


def test_a_steady_low_rate_is_hot_if_the_node_counted_every_access():
    reply = [[b"key", b"hot", b"qps", 20], [b"key", b"rare", b"qps", 1]]
    meter = KeyMeter()
    for _ in range(4):
        keys = meter.measure(reply, {"hotkeys_last_window_exact": "1"})
    assert [(key.name, key.rate) for key in keys] == [(b"hot", 20)]


def test_counters_lose_the_tools_own_share_and_survive_a_reset():
    def counts(info: int, get: int, errors: int) -> Counts:
        fields = {
            "cmdstat_info": f"calls={info},usec={100 * info}",
            "cmdstat_cluster": f"calls={info},usec={info}",  # Redis 6 does not count subcommands
            "cmdstat_get": f"calls={get},usec={2 * get}",
            "errorstat_NOPERM": f"count={errors}",
        }
        return parse_counts(fields, [b"get", [b"histogram_usec", [2, get - get // 50, 512, get]]])

    own = Counts(Counter({"info": 1, "cluster|nodes": 4}), errors=Counter(NOPERM=2))
    new = difference(counts(1, 100, 0), counts(5, 300, 3), own)
    assert (new.calls, new.microseconds) == ({"info": 3, "get": 200}, {"info": 300, "get": 400})
    assert new.errors == {"NOPERM": 1}
    assert [percentile([Activity(1, new)], share) for share in (0.5, 0.99)] == [2, 512]
    assert difference(counts(5, 300, 3), counts(1, 900, 0), own) is None
