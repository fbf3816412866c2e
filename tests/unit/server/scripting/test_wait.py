"""WAIT in a script does not block, and counts the replicas that have its client's earlier writes."""

from __future__ import annotations

from tests.unit.server.client import World
from tests.unit.server.replication.fake_replica import FakeReplica

WAIT = ("EVAL", "return redis.call('wait', 1, 0)", 0)


def test_a_replica_counts_once_it_has_acknowledged_the_write() -> None:
    world = World(repl_diskless_sync_delay=0)
    client, replica = world.client(), FakeReplica(world.server)
    for _ in range(100):
        world.pass_time(1)
        replica.take()
    replica.acknowledge()
    assert client(*WAIT) == 1
    client("SET", "k", "v")
    assert client(*WAIT) == 0
    world.server.receive(replica.session, b"REPLCONF ACK %d\r\n" % world.server.replication.history.offset)
    assert client(*WAIT) == 1
