"""A cluster with one migration that a test can hold at any stage."""

from __future__ import annotations

from shoal.node.server.cluster.migration import protocol
from shoal.node.server.state.effects import SendToPeer
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.node import Node

TAG, STAYING = tag_of(0), tag_of(100)
KEY = f"{TAG}key"


class Move(Cluster):
    """Slots 0 to 9 move from `source` to `target`."""

    def __init__(self, replicas=(0, 0, 0), **directives) -> None:
        super().__init__(1, replicas, **directives)
        self.source, self.target = self.shards[0][0], self.shards[1][0]
        self.ask(self.source, "SET", KEY, "value")

    def start(self, *options) -> None:
        self.ask(self.source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 9, "NODE", self.target.id, *options)

    def send_keys(self, *keys: str) -> None:
        """Open slot 0 and move these keys with MIGRATE."""
        setslot, migrate = ("CLUSTER", "SETSLOT", 0), ("MIGRATE", *self.target.address, "", 0, 1000, "KEYS")
        self.ask(self.target, *setslot, "IMPORTING", self.source.id)
        replies = self.ask_all(self.source, [(*setslot, "MIGRATING", self.target.id), (*migrate, *keys)])
        assert replies == ["OK", "OK"]

    def hold_in_snapshot(self) -> None:
        """Stop after the first key has reached the target."""
        self.ask(self.source, "CONFIG", "SET", "rdb-key-save-delay", 100_000_000)
        self.start()
        self.run_until(lambda: len(self.target.server.keyspace), "a key arrives")

    def hold_in_handoff(self, *options) -> None:
        """Stop with the grant in transit."""

        def cut(node, step):
            if isinstance(step, SendToPeer) and protocol.FAILOVER_GRANTED in step.data:
                self.network.cut([self.source.host], [self.target.host])

        self.source.before_step = cut
        self.start(*options)
        self.run_until(lambda: self.status()["state"] == "failover-granted", "the grant is sent")

    def cut_off_replica(self, shard: int) -> Node:
        """The other nodes still reach it, so it is never marked FAIL."""
        primary, replica = self.shards[shard]
        self.network.cut([primary.host], [replica.host])
        return replica

    def begin_slow_sync(self, shard: int, seconds: int) -> None:
        """Restart a replica, whose primary then delays its full sync."""
        primary, replica = self.shards[shard]
        delay = ("repl-diskless-sync-delay", seconds, "repl-diskless-sync-max-replicas", 0)
        self.ask(primary, "CONFIG", "SET", *delay)
        replica.kill()
        replica.start()
        self.run(300)

    def crash_and_restart(self, replica: Node, *others: Node) -> None:
        """Kill these nodes. Only the replica returns, with a nodes.conf that it can save again."""
        for node in (*others, replica):
            node.kill()
        replica.nodes_conf.error = None
        replica.start()

    def finish(self) -> dict:
        self.network.heal()
        self.source.server.config.rdb_key_save_delay = 0
        self.run_until(self.is_settled, "the migration ends")
        return self.status()

    def status(self, node: Node | None = None) -> dict:
        newest = self.ask(node or self.source, "CLUSTER", "GETSLOTMIGRATIONS")[0]
        return dict(zip(newest[::2], newest[1::2], strict=True))

    def assert_rolled_back(self, reason: str) -> None:
        status = self.finish()
        assert reason in f"{status['state']} {status['message']}"
        assert self.owner_of(0) is self.source
        assert not any(len(node.server.keyspace) for node in self.shards[1])
