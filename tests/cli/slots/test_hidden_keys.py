"""`shoal fix` on Redis 8.4 and later, which does not list its keys in slots that it does not serve."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cli.conftest import Nodes, ask, eventually, node_id, shoal
from tests.cli.slots.failovers import KEYS, SLOTS, half_move, port, require_whole, take_over
from tests.cli.slots.failovers import shards as shards
from tests.cli.slots.slot_keys import fill, read
from tests.cli.twins import own_line
from tests.peers import REDIS88_SERVER, needs

pytestmark = [pytest.mark.processes, needs(REDIS88_SERVER)]


@pytest.fixture
def server_program() -> Path:
    return REDIS88_SERVER


def leave_stray_keys(owner: str, holder: str) -> None:
    """Move half of the keys, and close the slots on both nodes."""
    half_move(owner, holder, replicas=0)
    for slot in SLOTS:
        ask(owner, "CLUSTER SETSLOT", slot, "STABLE")
        ask(holder, "CLUSTER SETSLOT", slot, "STABLE")
    assert ask(holder, "DBSIZE") == len(KEYS[::2])
    assert ask(holder, "KEYS", "*") == []


def test_a_move_continues_to_the_successor_of_its_dead_target(shards: list[str], nodes: Nodes) -> None:
    source, target, third, _, successor = shards[:5]
    half_move(source, target)
    nodes.kill(port(target))
    take_over(successor, [source, third])
    fixed = shoal("fix", third, "--yes")
    assert fixed.status == 0, fixed
    require_whole(third, successor)


def test_a_slot_without_an_owner_goes_to_the_node_with_its_keys(cluster: list[str]) -> None:
    holder = cluster[0]
    fill(holder, KEYS)
    for node in cluster:
        ask(node, "CLUSTER DELSLOTS", *SLOTS)
    planned = shoal("fix", holder, "--dry-run", "--json").document["repairs"]
    assert {(each["problem"], each["owner"]) for each in planned} == {
        ("no owner but keys on one node", node_id(holder))
    }
    assert shoal("fix", holder, "--yes").status == 0
    eventually(lambda: read(holder, KEYS), "the keys are served")


def test_a_dry_run_names_stray_keys_and_changes_nothing(cluster: list[str]) -> None:
    owner, holder = cluster[:2]
    leave_stray_keys(owner, holder)
    planned = shoal("fix", owner, "--search-multiple-owners", "--dry-run")
    assert planned.status == 1
    assert any(key in planned.out for key in KEYS[::2])
    assert "-<-" not in own_line(holder)
    assert ask(holder, "DBSIZE") == len(KEYS[::2])


def test_check_counts_stray_keys_without_opening_slots(cluster: list[str]) -> None:
    owner, holder = cluster[:2]
    leave_stray_keys(owner, holder)
    ask(holder, "ACL SETUSER", "default", "-cluster|setslot")
    checked = shoal("check", owner, "--search-multiple-owners")
    assert f"{holder} has {len(KEYS[::2])} keys in slots that it does not serve" in checked.out


def test_stray_keys_are_brought_back(cluster: list[str]) -> None:
    owner, holder = cluster[:2]
    leave_stray_keys(owner, holder)
    assert shoal("fix", owner, "--search-multiple-owners", "--yes").status == 0
    assert ask(holder, "DBSIZE") == 0
    assert read(owner, KEYS)


def test_stray_keys_are_erased_on_request(cluster: list[str]) -> None:
    owner, holder = cluster[:2]
    leave_stray_keys(owner, holder)
    assert shoal("fix", owner, "--search-multiple-owners", "--erase-stray-keys", "--yes").status == 0
    assert (ask(owner, "DBSIZE"), ask(holder, "DBSIZE")) == (len(KEYS[1::2]), 0)


def test_a_search_that_may_not_open_slots_says_that_keys_are_hidden(cluster: list[str]) -> None:
    owner, holder = cluster[:2]
    leave_stray_keys(owner, holder)
    for node in cluster:
        ask(node, "ACL SETUSER", "default", "-cluster|setslot")
    refused = shoal("fix", owner, "--search-multiple-owners", "--dry-run")
    assert refused.status == 1
    assert f"{holder} may have keys in slots that it does not serve" in refused.out + refused.err


def test_no_slot_is_opened_on_nodes_without_such_keys(cluster: list[str]) -> None:
    fill(cluster[0], KEYS)
    for node in cluster:
        ask(node, "ACL SETUSER", "default", "-cluster|setslot")
    assert shoal("fix", cluster[0], "--search-multiple-owners", "--yes").status == 0
