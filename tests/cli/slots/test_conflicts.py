"""A half-moved slot is closed on its owner, and clients create its hidden keys again."""

from __future__ import annotations

import pytest

from shoal.cli.migration import conflicts, key_mover, value_comparison
from shoal.cli.migration.value_comparison import compare_values
from shoal.cli.network.replies import Limits
from shoal.cluster.slots import SLOT_COUNT, key_slot
from tests.cli.conftest import ask, eventually, node_id, shoal
from tests.cli.twins import FIRST_SLOT, Twin, redis_cli, tag
from tests.support.peers import REDIS7_CLI, REDIS7_SERVER, needs

pytestmark = [pytest.mark.processes, needs(REDIS7_SERVER, REDIS7_CLI)]

SLOT = FIRST_SLOT
KEYS = [f"{tag(SLOT)}{number}" for number in range(10)]


def half_move(cluster: list[str], moved: int) -> Twin:
    twin = Twin(cluster, [node_id(address) for address in cluster])
    twin.put(0, SLOT, range(len(KEYS)), "old")
    twin.mark(1, SLOT, "IMPORTING", 0)
    twin.mark(0, SLOT, "MIGRATING", 1)
    twin.node(0, "MIGRATE", *cluster[1].split(":"), "", 0, 60_000, "KEYS", *KEYS[:moved])
    return twin


def assert_fix_keeps_both_values(twin: Twin, key: str) -> None:
    fixed = shoal("fix", twin.addresses[0], "--yes", "--force", "--json")
    assert fixed.status == 0, fixed
    state = twin.state()
    (owner,) = state.owners[SLOT]
    assert (state.marks, len(state.all_keys)) == ([], len(KEYS) + 1)
    (conflict,) = fixed.document["conflicts"]
    assert conflict["key"] == key and conflict["saved_as"] in fixed.document["warnings"][0]
    assert state.keys[owner] == dict.fromkeys([*KEYS, conflict["saved_as"]], "old") | {key: "new"}


def test_fix_finishes_a_repair_in_which_redis_cli_could_not_move_the_keys_back(cluster: list[str]) -> None:
    twin = half_move(cluster, 3)
    ask(cluster[1], "ACL", "SETUSER", "default", "-migrate")  # stops the tool where a network cut would
    assert redis_cli("fix", twin).status == 1
    ask(cluster[1], "ACL", "SETUSER", "default", "+migrate")
    assert twin.node(0, "SETNX", KEYS[0], "new")
    eventually(twin.agrees, "the nodes agree")
    assert redis_cli("fix", twin).status == 1
    assert_fix_keeps_both_values(twin, KEYS[0])


def test_a_move_that_is_resumed_does_not_overwrite_the_hidden_value(cluster: list[str]) -> None:
    twin = half_move(cluster, 7)
    twin.unmark(0, SLOT)
    assert twin.node(0, "SETNX", KEYS[0], "new")
    assert_fix_keeps_both_values(twin, KEYS[0])


def test_a_value_that_cannot_be_saved_is_not_overwritten(cluster: list[str]) -> None:
    twin = half_move(cluster, 7)
    twin.unmark(0, SLOT)
    twin.node(0, "SET", KEYS[0], "new")
    ask(cluster[1], "ACL", "SETUSER", "default", "-copy")
    refused = shoal("fix", cluster[0], "--yes", "--force")
    assert refused.status == 1 and "cannot keep the second value" in refused.out
    ask(cluster[1], "ACL", "SETUSER", "default", "+copy")
    assert_fix_keeps_both_values(twin, KEYS[0])


def test_a_write_after_the_comparison_of_equal_copies_survives(cluster: list[str], monkeypatch) -> None:
    async def compare_and_write(*arguments):
        outcomes = await compare_values(*arguments)
        twin.node(0, "SET", KEYS[0], "new")
        return outcomes

    twin = half_move(cluster, 3)
    twin.unmark(0, SLOT)
    twin.node(0, "SET", KEYS[0], "old")
    monkeypatch.setattr(key_mover, "compare_values", compare_and_write)
    assert shoal("fix", cluster[0], "--yes", "--force").status == 0
    assert twin.state().keys[0] == dict.fromkeys(KEYS, "old") | {KEYS[0]: "new"}


def test_a_key_that_expires_during_the_comparison_is_no_conflict(cluster: list[str], monkeypatch) -> None:
    async def expire_and_compare_lengths(*arguments):
        twin.node(0, "PEXPIREAT", KEYS[0], 1)
        return await compare_lengths(*arguments)

    twin = half_move(cluster, 3)
    twin.unmark(0, SLOT)
    twin.node(0, "SET", KEYS[0], "old")
    compare_lengths = value_comparison._Node.estimate_sizes
    monkeypatch.setattr(value_comparison._Node, "estimate_sizes", expire_and_compare_lengths)
    fixed = shoal("fix", cluster[0], "--yes", "--force", "--json")
    assert (fixed.status, fixed.document["conflicts"]) == (0, [])


def test_the_new_name_of_any_key_is_in_its_slot() -> None:
    assert len(conflicts._tags()) == SLOT_COUNT
    for key in (b"", b"plain", b"{tag}key", b"{}key", b"}{", b"\xff"):
        assert key_slot(conflicts._new_name(key)) == key_slot(key)


def test_a_value_that_is_too_long_for_a_reply_is_kept(cluster: list[str]) -> None:
    twin = half_move(cluster, 7)
    twin.unmark(0, SLOT)
    length = twin.node(0, "SETRANGE", KEYS[0], Limits().bulk, "x")
    assert shoal("fix", cluster[0], "--yes", "--force").status == 0
    assert (twin.node(1, "STRLEN", KEYS[0]), twin.node(1, "DBSIZE")) == (length, len(KEYS) + 1)
