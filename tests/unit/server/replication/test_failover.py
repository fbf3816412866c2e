"""FAILOVER inside a transaction hands over only once the replica has the transaction's writes."""

from __future__ import annotations

import pytest

from shoal.node.server.replication.failover import FailoverState
from tests.unit.server.replication.pair import Pair, contents, linked_pair
from tests.unit.server.slow_script import EVAL, speed_up_clock

FAILOVER = (b"FAILOVER",)
INCR = (b"INCR", b"count")


def run_transaction(pair: Pair, *commands: tuple[bytes, ...]) -> None:
    for argv in ((b"MULTI",), *commands, (b"EXEC",)):
        pair.write(*argv)


def run_until_handover(pair: Pair) -> None:
    """Run turns until the primary steps down. It sends the replica nothing after that."""
    for _ in range(500):
        if pair.primary.replication.failover.state is FailoverState.IN_PROGRESS:
            return
        pair.turn()
        pair.deliver()
    pytest.fail("the primary has not handed over")


@pytest.mark.parametrize("commands", [(INCR, FAILOVER), (FAILOVER, INCR)], ids=["before", "after"])
def test_the_replica_gets_a_write_of_the_same_transaction(commands: tuple[tuple[bytes, ...], ...]) -> None:
    pair = linked_pair()
    pair.primary.config.repl_ping_replica_period = 3600
    pair.catch_up()
    run_transaction(pair, *commands)
    run_until_handover(pair)
    assert contents(pair.replica) == contents(pair.primary) == {(0, b"count"): b"1"}


@pytest.mark.parametrize("is_behind", [False, True])
def test_a_slow_script_of_the_same_transaction_ends_before_the_handover(*, is_behind: bool) -> None:
    pair = linked_pair()
    pair.primary.config.repl_ping_replica_period = 3600
    pair.catch_up()
    speed_up_clock(pair.primary)
    if is_behind:
        pair.write(b"SET", b"count", b"0")
    run_transaction(pair, FAILOVER, EVAL)
    assert pair.primary.suspension.is_suspended
    run_until_handover(pair)
    assert contents(pair.replica) == contents(pair.primary) == {(0, b"count"): b"2"}
