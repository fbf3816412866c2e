"""WAITAOF clients whose waits end together."""

from __future__ import annotations

from shoal.node.server.persistence.aof_state import AofMode
from tests.unit.server.client import World


def test_a_client_that_an_fsync_wakes_may_unblock_another() -> None:
    world = World(appendonly=True)
    aof = world.server.aof
    aof.record(AofMode.ON, recording=True)
    first = world.client()
    second = world.client()
    first.send(b"SET a 1\r\nWAITAOF 1 0 0\r\nCLIENT UNBLOCK %d\r\n" % second.session.id)
    second.send(b"SET b 1\r\nWAITAOF 1 1 0\r\n")
    assert first.received() == second.received() == ["OK"]

    aof.appended += len(aof.take())
    aof.mark_synced(aof.appended, world.server.replication.history.offset)
    assert first.received() == [[1, 0], 1]
    assert second.received() == [[1, 0]]
