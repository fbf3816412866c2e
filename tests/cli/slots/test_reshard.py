"""reshard and rebalance on real processes: no key is lost, and an interrupted run can be resumed."""

from __future__ import annotations

import signal
import subprocess
from unittest.mock import AsyncMock

import pytest

from shoal.cli.migration.batches import BatchSize, group_slots, take_keys
from tests.cli.conftest import Nodes, ask, client, eventually, node_id, shoal, shoal_command
from tests.cli.redis_cli import redis_cli
from tests.cli.slots.slot_keys import fill, keys_in_slots, read
from tests.support.patience import DEADLINE_SECONDS
from tests.support.peers import REDIS7_CLI, REDIS7_SERVER, needs

pytestmark = [pytest.mark.processes, needs(REDIS7_SERVER, REDIS7_CLI)]


def test_slots_move_with_all_their_keys_and_all_nodes_agree(cluster: list[str]) -> None:
    keys = keys_in_slots(range(20), 10)
    fill(cluster[0], keys)
    moved = shoal("reshard", cluster[2], "--from", cluster[0], "--to", cluster[1], "--slots", 20, "--yes")
    assert moved.status == 0, moved
    assert moved.lines[-1].startswith("[OK] Moved 20 slots with 200 keys")
    assert read(cluster[1], keys)
    assert ask(cluster[0], "DBSIZE") == 0
    status, lines = redis_cli("check", cluster[2])
    assert status == 0, lines


def test_one_slot_with_many_keys_moves_in_batches(cluster: list[str]) -> None:
    keys = [f"{{06S}}{number}" for number in range(5000)]
    fill(cluster[0], keys)
    to = node_id(cluster[2])
    moved = shoal("reshard", cluster[0], "--to", to, "--ranges", "0", "--pipeline", 70, "--yes", "--json")
    assert moved.status == 0, moved
    assert (moved.document["moved_slots"], moved.document["moved_keys"]) == (1, 5000)
    assert read(cluster[2], keys)


def test_a_plan_is_refused_if_the_slots_will_not_fit(cluster: list[str]) -> None:
    fill(cluster[0], keys_in_slots(range(2), 50), size=4000)  # about 2 MB in each slot
    plans = [
        ("reshard", cluster[0], "--to", cluster[1], "--ranges", "0-1", "--dry-run"),
        ("rebalance", cluster[0], "--weight", f"{cluster[0]}=0", "--weight", f"{cluster[2]}=0", "--simulate"),
        ("del-node", cluster[0], node_id(cluster[0]), "--dry-run"),
    ]
    with client(cluster[1]) as target, client(cluster[2]) as other:
        used = target.info("memory")["used_memory"]
        target.config_set("maxmemory", used + 20_000_000)
        assert "fit" not in shoal(*plans[0]).out
        for node in (target, other):
            node.config_set("maxmemory", used + 1_000_000)
    for plan in plans:
        done = shoal(*plan)
        assert done.status == 1
        assert "[ERR] The slots will not fit on" in done.err and "The move will fail" in done.err


def test_slots_move_to_a_cache_that_must_evict_only_with_force(cluster: list[str], monkeypatch) -> None:
    def keys() -> int:
        return sum(ask(node, "DBSIZE") for node in cluster)

    fill(cluster[0], keys_in_slots(range(2), 25), size=4000)
    fill(cluster[1], keys_in_slots(range(6000, 6004), 25), size=4000)
    with client(cluster[1]) as target:
        target.config_set("maxmemory-policy", "allkeys-lru")
        target.config_set("maxmemory", target.info("memory")["used_memory"] + 400_000)
    before = keys()
    move = ("reshard", cluster[0], "--to", cluster[1], "--yes", "--ranges")
    refused = shoal(*move, "0")
    assert (refused.status, "It will evict keys" in refused.err, keys()) == (1, True, before)

    forced = shoal(*move, "0", "--force", "--json")
    predicted, counted = forced.document["accepted_losses"]
    assert (forced.status, "will not fit" in predicted, "evicted" in counted) == (0, True, True)

    monkeypatch.setattr("shoal.cli.migration.capacity._size_of", AsyncMock(return_value=0))
    underestimated = shoal(*move, "1")
    assert underestimated.status == 1
    assert f"[ERR] {cluster[1]} evicted" in underestimated.out


def test_repeating_a_reshard_of_named_slots_moves_nothing(cluster: list[str]) -> None:
    argv = ["reshard", cluster[0], "--to", cluster[1], "--ranges", "3-5,5461", "--yes"]
    assert "[OK] Moved 3 slots" in shoal(*argv).out
    assert "[OK] Nothing to move" in shoal(*argv).out


def test_without_yes_it_asks_and_no_answer_moves_nothing(cluster: list[str]) -> None:
    argv = ["reshard", cluster[0], "--from", "all", "--to", cluster[1], "--slots", "10"]
    asked = shoal(*argv)
    assert asked.status == 1
    assert "Ready to move 10 slots." in asked.lines
    assert shoal("check", cluster[0], "--json").document["nodes"][0]["slot_count"] == 5461
    assert shoal(*argv, input="yes\n").status == 0


def test_a_conflicting_key_stops_a_reshard_unless_replace_is_given(cluster: list[str]) -> None:
    ask(cluster[0], "SET", "{06S}", "from the source")
    ask(cluster[1], "CLUSTER SETSLOT", 0, "IMPORTING", node_id(cluster[0]))
    with client(cluster[1]) as target:
        target.execute_command("ASKING")
        target.set("{06S}", "stray")
    argv = ["reshard", cluster[0], "--to", cluster[1], "--ranges", "0", "--yes"]
    stopped = shoal(*argv)
    assert stopped.status == 1
    assert "--replace" in stopped.err and "BUSYKEY" in stopped.err
    assert f"to move it: shoal {argv[0]} {argv[1]} --to {node_id(cluster[1])} --ranges 0" in stopped.err
    assert shoal(*argv, "--replace").status == 0
    assert ask(cluster[1], "GET", "{06S}") == "from the source"


def test_a_killed_reshard_is_continued_by_running_it_again(cluster: list[str]) -> None:
    keys = keys_in_slots(range(4), 2000)
    fill(cluster[0], keys, size=200)
    argv = ["reshard", cluster[0], "--to", cluster[1], "--ranges", "0-3", "--pipeline", "1", "--yes"]
    running = subprocess.Popen(shoal_command(*argv), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        eventually(lambda: ask(cluster[1], "DBSIZE") > 100, "some keys have moved")
    finally:
        running.kill()
        running.wait(DEADLINE_SECONDS)
    assert shoal("check", cluster[0]).status == 1
    eventually(
        lambda: ask(cluster[0], "DBSIZE") + ask(cluster[1], "DBSIZE") == len(keys),
        "the last MIGRATE of the killed command has finished",
    )
    left = ask(cluster[0], "DBSIZE")
    assert left > 0, "the kill came too late to prove anything"
    argv[argv.index("--pipeline") + 1] = "1000"
    again = shoal(*argv, "--json")
    assert again.status == 0, again
    assert again.document["moved_keys"] == left
    assert read(cluster[1], keys, size=200)
    assert shoal("check", cluster[0]).status == 0


def test_an_interrupt_says_how_to_move_the_rest(cluster: list[str]) -> None:
    fill(cluster[0], keys_in_slots(range(16), 501), size=200)
    argv = ["reshard", cluster[0], "--to", cluster[1], "--ranges", "0-15", "--pipeline", "1", "--yes"]
    running = subprocess.Popen(
        shoal_command(*argv), stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True
    )
    try:
        eventually(lambda: ask(cluster[1], "DBSIZE") > 100, "some keys have moved")
        running.send_signal(signal.SIGINT)
        _, result = running.communicate(timeout=DEADLINE_SECONDS)
    finally:
        running.kill()
    assert running.returncode == 130
    advice = next(line for line in result.splitlines() if "to move them: shoal " in line)
    rest = advice.partition("to move them: shoal ")[2].split()
    assert shoal(*rest, "--pipeline", 1000).status == 0
    assert shoal("check", cluster[0]).status == 0
    assert ask(cluster[0], "DBSIZE") == 0


@pytest.mark.parametrize("marks", [("source",), ("target",), ("source", "target")])
def test_a_slot_left_open_is_continued_first_and_counts(cluster: list[str], marks: tuple[str, ...]) -> None:
    source, target = node_id(cluster[0]), node_id(cluster[1])
    if "target" in marks:
        ask(cluster[1], "CLUSTER SETSLOT", 100, "IMPORTING", source)
    if "source" in marks:
        ask(cluster[0], "CLUSTER SETSLOT", 100, "MIGRATING", target)
    argv = ["reshard", cluster[0], "--from", source, "--to", target, "--slots", "2", "--yes", "--json"]
    moved = shoal(*argv)
    assert moved.status == 0, moved
    assert [move["slots"] for move in moved.document["moves"]] == [[[100, 100]], [[0, 0]]]
    assert shoal("check", cluster[0]).status == 0


def test_a_cluster_with_uncovered_slots_is_refused(cluster: list[str]) -> None:
    for address in cluster:
        ask(address, "CLUSTER DELSLOTS", 9)
    refused = shoal("reshard", cluster[0], "--from", "all", "--to", cluster[1], "--slots", 1, "--yes")
    assert refused.status == 1
    assert "Please fix your cluster problems" in refused.err


def test_rebalance_fills_an_empty_primary_and_then_finds_nothing_to_do(
    cluster: list[str], nodes: Nodes
) -> None:
    keys = keys_in_slots(range(40), 3)
    fill(cluster[0], keys)
    (new,) = nodes.start(1)
    assert shoal("add-node", new, cluster[0]).status == 0
    idle = shoal("rebalance", cluster[0])
    assert (idle.status, "*** No rebalancing needed!" in idle.out) == (0, True), "empty primaries stay out"
    small = ["--use-empty-masters", "--weight", f"{new}=0.02"]
    planned = shoal("rebalance", cluster[0], *small, "--simulate")
    assert planned.status == 0
    assert sum(line.startswith("Moving ") for line in planned.lines) == 3
    assert slot_count(cluster[0], new) == 0
    done = shoal("rebalance", cluster[0], *small)
    assert done.status == 0, done
    assert slot_count(cluster[0], new) == 109, "16384 * 0.02 / 3.02"
    assert sum(ask(address, "DBSIZE") for address in [*cluster, new]) == len(keys)
    assert "*** No rebalancing needed!" in shoal("rebalance", cluster[0], *small, "--threshold", 0).out


def slot_count(seed: str, address: str) -> int:
    nodes = shoal("check", seed, "--json").document["nodes"]
    return int(next(node["slot_count"] for node in nodes if node["address"] == address))


def test_weight_zero_empties_a_node_which_can_then_leave(cluster: list[str], nodes: Nodes) -> None:
    (leaving,) = nodes.start(1)
    assert shoal("add-node", leaving, cluster[0]).status == 0
    assert shoal("reshard", cluster[0], "--to", leaving, "--ranges", "0-49,16383", "--yes").status == 0
    done = shoal("rebalance", cluster[0], "--weight", f"{leaving}=0")
    assert done.status == 0, done
    assert slot_count(cluster[0], leaving) == 0
    assert shoal("del-node", cluster[0], leaving).status == 0
    assert shoal("check", cluster[0]).status == 0


def test_keys_move_to_a_target_that_requires_a_password(nodes: Nodes) -> None:
    addresses = nodes.start(3, "--requirepass", "secret", "--masterauth", "secret")
    assert shoal("create", *addresses, "--yes", "-a", "secret").status == 0
    with client(addresses[0], password="secret") as first:
        first.set("{06S}", "x")
    argv = ["reshard", addresses[0], "--to", addresses[1], "--ranges", "0", "--yes", "-a", "secret"]
    assert shoal(*argv).status == 0
    assert shoal(*argv[:3], addresses[2], *argv[4:], "--user", "default").status == 0
    with client(addresses[2], password="secret") as last:
        assert last.get("{06S}") == "x"


def test_slots_are_opened_together_only_while_they_hold_little() -> None:
    assert list(group_slots([1, 2, 3, 4], [600, 600, 5, 5000])) == [[1], [2, 3], [4]]
    assert [len(group) for group in group_slots(range(300), [0] * 300)] == [128, 128, 44]


def test_a_batch_takes_keys_of_several_slots_up_to_its_size() -> None:
    waiting = {1: [b"a", b"b"], 2: [b"c", b"d"], 3: [b"e"]}
    assert list(take_keys(waiting, 3)) == [(1, [b"a", b"b"]), (2, [b"c"])]


def test_the_batch_size_adapts_to_the_duration_unless_it_is_fixed() -> None:
    adapting = BatchSize(None)
    before = adapting.keys
    adapting.adapt(before, 0.001)
    assert adapting.keys == before * 2
    adapting.adapt(1, 0.001)
    assert adapting.keys == before * 2, "a batch that was not full teaches nothing"
    for _ in range(20):
        adapting.adapt(1, 1.0)
    assert adapting.keys == 1
    fixed = BatchSize(10)
    fixed.adapt(10, 1.0)
    assert fixed.keys == 10
