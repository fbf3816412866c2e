"""The tool on Redis 8.4 and later, which does not list its keys in slots that it does not serve."""

from __future__ import annotations

from pathlib import Path

import pytest

from shoal.cli.migration import atomic_mover, hidden_keys
from tests.cli.conftest import ask, client, eventually, node_id, shoal
from tests.cli.slots.failovers import KEYS, SLOTS, half_move
from tests.cli.slots.slot_keys import fill, keys_in_slots, read
from tests.cli.twins import own_line
from tests.support.peers import REDIS88_SERVER, VALKEY9_SERVER, needs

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


def start_endless_trim(source: str, target: str) -> None:
    """Move a slot of the second shard atomically, and keep its source from ever deleting the keys."""
    fill(source, keys_in_slots([6000], 3))
    ask(source, "DEBUG", "ASM-TRIM-METHOD", "active", -1)
    ask(target, "CLUSTER MIGRATION", "IMPORT", 6000, 6000)
    eventually(lambda: ask(source, "DBSIZE") == 0, "the source hides the slot")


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


def test_the_command_that_check_advises_names_stray_keys_and_changes_nothing(cluster: list[str]) -> None:
    owner, holder = cluster[:2]
    leave_stray_keys(owner, holder)
    assert ask(holder, "KEYS", "*") == []
    checked = shoal("check", owner, "--search-multiple-owners")
    advice = checked.out.partition("See shoal ")[2].splitlines()[0]
    planned = shoal(*advice.split())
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
    assert checked.status == 1


def test_stray_keys_are_brought_back(cluster: list[str]) -> None:
    owner, holder = cluster[:2]
    leave_stray_keys(owner, holder)
    assert shoal("fix", owner, "--search-multiple-owners", "--force").status == 0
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
    assert f"{holder} has keys in slots that it does not serve" in refused.out + refused.err


def test_no_slot_is_opened_on_nodes_without_such_keys(cluster: list[str]) -> None:
    fill(cluster[0], KEYS)
    for node in cluster:
        ask(node, "ACL SETUSER", "default", "-cluster|setslot")
    assert shoal("fix", cluster[0], "--search-multiple-owners", "--yes").status == 0


def calls_of_setslot(address: str) -> int:
    with client(address) as link:
        return link.info("commandstats").get("cmdstat_cluster|setslot", {}).get("calls", 0)


def log_in_without(cluster: list[str], *commands: str) -> tuple[str, ...]:
    for node in cluster:
        ask(
            node, "ACL SETUSER", "limited", "on", ">secret", "~*", "+@all", *(f"-{each}" for each in commands)
        )
    return "--user", "limited", "-a", "secret"


@pytest.mark.parametrize("command", ["multi", "exec", "cluster|setslot"])
def test_a_search_fails_if_the_user_may_neither_count_nor_open(cluster: list[str], command: str) -> None:
    fill(cluster[0], KEYS)
    login = log_in_without(cluster, "@scripting", command)
    searched = shoal("fix", cluster[0], "--search-multiple-owners", "--dry-run", *login)
    assert searched.status == 1, searched
    assert f"{cluster[0]} does not say whether it has keys outside its slots" in searched.out
    assert not any(map(calls_of_setslot, cluster))


@pytest.mark.parametrize("command", ["@scripting", "info"])
def test_stray_keys_are_protected_if_the_user_may_not_count_them(cluster: list[str], command: str) -> None:
    owner, holder = cluster[:2]
    leave_stray_keys(owner, holder)
    login = log_in_without(cluster, command)
    assert shoal("reshard", owner, "--to", holder, "--ranges", "0-9", "--yes", *login).status == 1
    assert ask(holder, "DBSIZE") == len(KEYS[::2])


def test_the_search_for_stray_keys_makes_no_full_node_evict(cluster: list[str]) -> None:
    owner, holder = cluster[:2]
    leave_stray_keys(owner, holder)
    with client(holder) as link:
        limit = link.info("memory")["used_memory"] + 1_000_000
    ask(holder, "CONFIG SET", "maxmemory", limit, "maxmemory-policy", "allkeys-lru")
    assert shoal("fix", owner, "--search-multiple-owners", "--dry-run").status == 1
    assert ask(holder, "DBSIZE") == len(KEYS[::2])


def test_a_user_without_setslot_moves_slots_once_their_target_has_deleted_others(cluster: list[str]) -> None:
    source, target, third = cluster
    fill(source, KEYS)
    start_endless_trim(target, third)
    login = log_in_without(cluster, "cluster|setslot")
    move = ("reshard", source, "--to", target, "--ranges", "0-9", "--yes", *login)
    refused = shoal(*move, "--timeout", 300)
    assert (refused.status, "Cannot check for stray keys" in refused.err) == (1, True)
    ask(target, "DEBUG", "ASM-TRIM-METHOD", "active", 0)
    assert shoal(*move).status == 0
    assert read(target, KEYS)


def test_a_move_that_another_tool_has_just_finished_leaves_no_stray_keys(
    cluster: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    source, target = cluster[:2]
    fill(source, KEYS)
    original = atomic_mover.count_keys

    async def after_the_other_move(link, slots):
        monkeypatch.setattr(atomic_mover, "count_keys", original)
        ask(target, "CLUSTER MIGRATION", "IMPORT", 0, 9)
        eventually(lambda: " 0-9 " in own_line(target), "the other move has ended")
        return await original(link, slots)

    monkeypatch.setattr(atomic_mover, "count_keys", after_the_other_move)
    moved = shoal("reshard", source, "--to", target, "--ranges", "0-9", "--yes")
    assert moved.status == 0, moved
    assert read(target, KEYS)


@pytest.mark.parametrize(
    "server_program", [REDIS88_SERVER, pytest.param(VALKEY9_SERVER, marks=needs(VALKEY9_SERVER))]
)
def test_an_atomic_move_onto_stray_keys_is_refused(cluster: list[str]) -> None:
    owner, holder = cluster[:2]
    leave_stray_keys(owner, holder)
    refused = shoal("reshard", owner, "--to", holder, "--ranges", "0-9", "--yes")
    assert refused.status == 1
    assert "the target has keys in slot 0; run shoal fix" in refused.out + refused.err
    assert shoal("fix", owner, "--search-multiple-owners", "--force").status == 0
    assert read(owner, KEYS)


def test_stray_keys_do_not_keep_other_slots_from_moving_atomically(cluster: list[str]) -> None:
    owner, holder = cluster[:2]
    leave_stray_keys(owner, holder)
    moved = shoal("reshard", owner, "--to", holder, "--ranges", "10-19", "--yes", "--json")
    assert moved.document["moved_atomically"] == 10
    assert ask(holder, "DBSIZE") == len(KEYS[::2])


def test_stray_keys_are_found_while_their_holder_deletes_a_migrated_slot(cluster: list[str]) -> None:
    owner, holder, third = cluster
    leave_stray_keys(owner, holder)
    start_endless_trim(holder, third)
    assert shoal("fix", owner, "--search-multiple-owners", "--force").status == 0
    assert read(owner, KEYS)
    assert "does not serve" not in shoal("check", owner, "--search-multiple-owners").out


@pytest.mark.parametrize("step", ["count_hidden_keys", "read_node"])
def test_a_search_keeps_the_mark_that_another_tool_sets_meanwhile(
    cluster: list[str], monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    owner, holder = cluster[:2]
    leave_stray_keys(owner, holder)
    original = getattr(hidden_keys, step)

    async def then_open_slot(link, *arguments):
        result = await original(link, *arguments)
        if str(link.address) == holder:
            monkeypatch.setattr(hidden_keys, step, original)
            ask(holder, "CLUSTER SETSLOT", 100, "IMPORTING", node_id(owner))
        return result

    monkeypatch.setattr(hidden_keys, step, then_open_slot)
    shoal("fix", owner, "--search-multiple-owners", "--dry-run")
    assert f"[100-<-{node_id(owner)}]" in own_line(holder)
