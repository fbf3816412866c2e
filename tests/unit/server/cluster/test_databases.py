"""A cluster has one database, so commands between databases are refused."""

from __future__ import annotations

from tests.cluster.stage import A
from tests.unit.server.cluster.member import KEY, Member


def test_move_and_swapdb_name_cluster_mode_as_the_reason() -> None:
    member = Member(A)
    member.set_cluster_ok(True)
    client = member.client()
    assert client("MOVE", KEY, 1) == "ERR MOVE is not allowed in cluster mode"
    assert client("SWAPDB", 0, 1) == client("SWAPDB", 0, 0) == "ERR SWAPDB is not allowed in cluster mode"
