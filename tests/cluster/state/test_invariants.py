"""The check of a view notices a single slot that is routed wrongly."""

from __future__ import annotations

import pytest

from shoal.cluster.state.invariants import check
from shoal.cluster.state.view import ClusterView, Node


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
