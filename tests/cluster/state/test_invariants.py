"""The check of a view notices a single slot that is routed wrongly, and parts that contradict each other."""

from __future__ import annotations

import pytest

from shoal.cluster.state.fencing_table import FencingTable, MigrationEntry
from shoal.cluster.state.handoff_state import Handoff, Stage
from shoal.cluster.state.invariants import check
from shoal.cluster.state.markers import Term
from shoal.cluster.state.node import Node
from shoal.cluster.state.view import ClusterView, Roster
from shoal.cluster.state.voter_list import VoterList


@pytest.mark.parametrize(
    ("slot", "owner", "problem"),
    [
        (3, None, "the slots of node a are not those routed to it"),
        (0, "b", "the slots of node a are not those routed to it"),
        (2, "a", "a slot that no node owns is routed"),
        (16383, "b", "a slot that no node owns is routed"),
    ],
)
def test_a_wrong_route_is_found(slot: int, owner: str | None, problem: str) -> None:
    view = ClusterView(Node("a", created_ms=1, is_myself=True, is_primary=True))
    view.assign(0b1011, view.myself)
    assert check(view) == []
    view.slot_owner[slot] = None if owner is None else view.nodes.get(owner, Node(owner, created_ms=1))
    assert check(view) == [problem]


@pytest.mark.parametrize(
    ("parts", "problem"),
    [
        ({"feigns_failure": True}, "would let it copy my data"),
        ({"cached_roster": Roster((), 0)}, "the roster is stale"),
        ({"voters": VoterList(Term(1, "a"))}, "the voters were written"),
        ({"fencing_table": FencingTable(acceptors=VoterList(Term(1, "a")))}, "the acceptors were written"),
        (
            {
                "fencing_table": FencingTable(
                    migrations=(MigrationEntry(2, 0, "", 0b11), MigrationEntry(1, 0, "", 0b1))
                )
            },
            "two latest migrations",
        ),
        ({"importing": {0: Node("b")}, "importing_bits": 1}, "open towards a forgotten node"),
        ({"handoffs": {"h": Handoff("h", Stage.LEAVING, 1, "b", "", epoch=1)}}, "beyond the current epoch"),
    ],
)
def test_a_contradiction_is_found(parts: dict, problem: str) -> None:
    (found,) = check(ClusterView(Node("a", is_myself=True, is_primary=True), **parts))
    assert problem in found
