"""Repair plans: which node gets a broken slot, and which nodes yield."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address
from shoal.cli.repair.plan import (
    Repair,
    SlotFacts,
    describe_problem,
    find_uninformed,
    mistaken_views,
    plan_repair,
    spread_slots,
)
from shoal.cli.topology.views import LiveNode, Topology, parse_cluster_nodes

NODES = ("a", "b", "c", "d")
EPOCHS = {"a": 1, "b": 2, "c": 3, "d": 4}

node = st.sampled_from(NODES)
all_facts = st.builds(
    SlotFacts,
    slot=st.just(7),
    claimants=st.lists(node, unique=True, max_size=3).map(tuple),
    migrating=st.dictionaries(node, node, max_size=3),
    importing=st.dictionaries(node, node, max_size=3),
    keys=st.dictionaries(node, st.integers(1, 9), max_size=4),
)


def plan(facts: SlotFacts) -> Repair:
    return plan_repair(facts, EPOCHS, "d")


@pytest.mark.slow
@given(all_facts)
def test_a_repair_leaves_one_owner_with_all_keys_and_no_marks(
    facts: SlotFacts,
) -> None:
    repair = plan(facts)
    givers = {*repair.yielding, *([repair.move_from] if repair.move_from else [])}
    assert repair.owner not in givers
    assert set(facts.keys) <= givers | {repair.owner}, "nobody keeps a key but the owner"
    closed_by_move = {repair.move_from, repair.owner} if repair.move_from else set()
    assert facts.marked <= {*repair.yielding, *repair.close, *closed_by_move}
    claims_left = set(facts.claimants) - givers
    assert repair.claim or repair.move_from or claims_left == {repair.owner}


@pytest.mark.slow
@given(all_facts)
def test_a_healthy_slot_is_left_alone(facts: SlotFacts) -> None:
    if facts.is_healthy:
        repair = plan(facts)
        assert not (repair.claim or repair.yielding or repair.close or repair.move_from)


def test_an_interrupted_move_is_finished_even_if_most_keys_are_still_at_the_source() -> None:
    repair = plan(SlotFacts(7, ("a",), {"a": "b"}, {"b": "a"}, {"a": 9, "b": 1, "c": 1}))
    assert (repair.move_from, repair.owner, repair.yielding) == ("a", "b", ("c",))
    assert repair.problem.startswith("keys outside its owner")


def test_a_move_continues_to_a_target_with_keys_but_no_mark() -> None:
    repair = plan(SlotFacts(7, ("a",), {"a": "b"}, {}, {"a": 9, "b": 1}))
    assert (repair.move_from, repair.owner, repair.yielding) == ("a", "b", ())


def test_with_mismatched_marks_the_importing_node_gets_the_slot() -> None:
    repair = plan(SlotFacts(7, ("a",), {"a": "b"}, {"c": "a"}, {"a": 1}))
    assert (repair.move_from, repair.owner) == ("a", "c")


def test_of_several_importing_nodes_the_one_in_the_owners_mark_wins() -> None:
    repair = plan(SlotFacts(7, ("a",), {"a": "b"}, {"b": "a", "c": "a"}, {"a": 1}))
    assert (repair.move_from, repair.owner, repair.close) == ("a", "b", ("c",))


@pytest.mark.parametrize(("migrating", "importing"), [({"a": "b"}, {}), ({}, {"b": "a"})])
def test_a_slot_marked_at_one_end_only_is_closed(
    migrating: dict[str, str], importing: dict[str, str]
) -> None:
    repair = plan(SlotFacts(7, ("a",), migrating, importing, {"a": 5}))
    assert (repair.owner, repair.claim, repair.yielding) == ("a", False, ())
    assert set(repair.close) == {*migrating, *importing}


def test_a_mark_on_a_node_that_gave_its_slot_away_is_closed() -> None:
    repair = plan(SlotFacts(7, ("b",), {"a": "b"}, {}, {"b": 5}))
    assert (repair.owner, repair.claim, repair.close) == ("b", False, ("a",))


def test_the_node_with_the_most_keys_gets_the_slot() -> None:
    repair = plan(SlotFacts(7, ("a",), {}, {}, {"a": 2, "b": 3, "c": 1}))
    assert (repair.owner, repair.move_from, repair.yielding) == ("b", "a", ("c",)), "its owner moves it"
    contested = plan(SlotFacts(7, ("a", "d"), {}, {}, {"a": 2, "b": 3, "c": 1}))
    assert (contested.owner, contested.claim, set(contested.yielding)) == ("b", True, {"a", "c", "d"})


def test_ties_go_to_a_claimant_then_to_the_greater_epoch() -> None:
    assert plan(SlotFacts(7, ("b",), {}, {}, {"a": 2, "b": 2})).owner == "b"
    repair = plan(SlotFacts(7, ("a", "b")))
    assert (repair.owner, repair.claim, repair.yielding) == ("b", True, ("a",))


def test_an_unowned_slot_goes_to_the_node_with_its_keys_or_to_a_spare() -> None:
    assert plan(SlotFacts(7, keys={"c": 1})).owner == "c"
    assert plan(SlotFacts(7)).owner == "d"
    with pytest.raises(CliError, match="no primary"):
        plan_repair(SlotFacts(7), {}, None)


@pytest.mark.parametrize(
    ("facts", "description"),
    [
        (SlotFacts(7), "no owner and no keys"),
        (SlotFacts(7, keys={"a": 1}), "no owner but keys on one node"),
        (SlotFacts(7, keys={"a": 1, "b": 1}), "no owner but keys on 2 nodes"),
        (SlotFacts(7, ("a", "b")), "2 owners"),
        (SlotFacts(7, ("a",), keys={"b": 1}), "keys outside its owner"),
        (SlotFacts(7, ("a",), {"a": "b"}, {"b": "a"}), "open, marked as migrating and as importing"),
        (SlotFacts(7, ("a",), {}, {"b": "a"}), "open, marked only as importing"),
    ],
)
def test_each_problem_has_a_description(facts: SlotFacts, description: str) -> None:
    assert describe_problem(facts) == description


@pytest.mark.slow
@given(st.sets(st.integers(0, 16383), max_size=60), st.dictionaries(node, st.integers(0, 40), min_size=1))
def test_spare_slots_make_nodes_as_even_as_they_can(slots: set[int], sizes: dict[str, int]) -> None:
    spread = spread_slots(sorted(slots), sizes)
    assert set(spread) == slots
    given_to = Counter(spread.values())
    after = {name: size + given_to[name] for name, size in sizes.items()}
    for receiver in given_to:
        assert after[receiver] <= min(after.values()) + 1


def test_a_view_is_mistaken_if_it_contradicts_the_sole_claimant() -> None:
    first, second = "a" * 40, "b" * 40

    def sees(myself: str, own: str, other: str) -> LiveNode:
        text = (
            f"{myself} 127.0.0.1:1@2 myself,master - 0 0 1 connected {own}\n"
            f"{second if myself == first else first} 127.0.0.1:3@4 master - 0 0 2 connected {other}\n"
        )
        view = tuple(parse_cluster_nodes(text))
        return LiveNode(view[0], Address("127.0.0.1", 1), 0, view)

    view = Topology(Address("127.0.0.1", 1), (sees(first, "0-9 11", "10"), sees(second, "10 11", "0-8")))
    assert mistaken_views(view) == {second: {9: first}}, (
        "slot 11 has two claimants, so nobody is right about it"
    )


@pytest.mark.parametrize(("role", "uninformed"), [("slave", "a" * 40), ("master", None)])
def test_a_node_that_sees_the_new_owner_as_a_replica_is_uninformed(role: str, uninformed: str | None) -> None:
    """A primary is partitioned from its peers but not from the tool, and its replica takes over."""
    first, second = "a" * 40, "b" * 40

    def sees(myself: str, other: str, role: str) -> LiveNode:
        lines = tuple(
            parse_cluster_nodes(
                f"{myself} h:1@2 myself,master - 0 0 1 connected 7\n{other} h:2@3 {role} - 0 0 2 connected"
            )
        )
        return LiveNode(lines[0], Address("h", 1), 0, lines)

    view = Topology(Address("h", 1), (sees(first, second, role), sees(second, first, "master")))
    repair = Repair(7, "2 owners", second, claim=True, yielding=(first,))
    assert find_uninformed(view, repair) == uninformed


@pytest.mark.slow
@given(all_facts, st.lists(node, unique=True, max_size=3).map(tuple))
def test_no_repair_takes_a_closed_home_slot_from_its_database(
    facts: SlotFacts, holders: tuple[str, ...]
) -> None:
    facts = replace(facts, migrating={}, database_holders=holders)
    repair = plan(facts)
    assert repair.move_from is None
    with_data = set(holders) & set(facts.claimants or holders)
    assert with_data in (set(), {repair.owner, *repair.rivals})
    assert not facts.claimants or repair.owner in facts.claimants
