"""A planned operation at any step of a key-by-key move leaves each key on exactly one shard."""

from functools import partial

import pytest

from tests.sim.nodes.cluster import Cluster, tag_of

HICCUP_MS = 300


class OpenSlot(Cluster):
    """Slot 0 is moving from the first shard to the second."""

    def __init__(self, **directives):
        super().__init__(0, (1, 1, 0), **{"cluster_node_timeout": 3000, "save": ((3600, 1),), **directives})
        self.keys = [f"{tag_of(0)}{number}" for number in range(300)]
        self.ask_all(self.source, [*(("SET", key, 1) for key in self.keys), ("WAIT", 1, 0)])
        self.ask_all(self.target, [("SET", tag_of(8000), 1), ("WAIT", 1, 0)])
        self.ask(self.target, "CLUSTER", "SETSLOT", 0, "IMPORTING", self.source.id)
        self.ask(self.source, "CLUSTER", "SETSLOT", 0, "MIGRATING", self.target.id)

    def primary(self, shard):
        return next(node for node in self.shards[shard] if node.server.is_primary)

    def replica(self, shard):
        return next(node for node in self.shards[shard] if not node.server.is_primary)

    source = property(lambda self: self.primary(0))
    target = property(lambda self: self.primary(1))

    def keys_on(self, node):
        return {key for key in self.keys if node.server.keyspace.databases[0].peek(key.encode()) is not None}

    def migrate(self, *batch_sizes):
        """Send a MIGRATE of each size, and return the client."""
        left = sorted(self.keys_on(self.source))
        client = self.connect(self.source)
        for size in batch_sizes:
            client.send(("MIGRATE", *self.target.address, "", 0, 60_000, "KEYS", *left[:size]))
            del left[:size]
        return client

    def hiccup(self, node):
        node.pause()
        self.scheduler.after(HICCUP_MS, node.resume)

    def hold_in_flight(self):
        """Stop a MIGRATE when the target has its keys, and waits for its replica."""
        stored = len(self.keys_on(self.target))
        self.hiccup(self.replica(1))
        client = self.migrate(5, 5)
        self.run_until(lambda: len(self.keys_on(self.target)) > stored, "the keys arrive", every_ms=1)
        return client

    def fail_over(self, shard):
        replica = self.replica(shard)
        self.connect(replica).send(("CLUSTER", "FAILOVER"))
        self.run_until(lambda: replica.server.is_primary, "the replica takes over")

    def restart(self, shard, *options, member=primary):
        node = member(self, shard)
        self.connect(node).send(("SHUTDOWN", *options))
        self.run_until(lambda: not node.is_alive, "the node exits")
        self.run(200)
        node.start()

    def assert_each_key_is_on_one_shard(self):
        self.run(HICCUP_MS)
        self.run_until(self.is_settled, "the nodes agree")
        self.run_until(lambda: not self.source.server.gates.migrating_keys, "MIGRATE ends")
        on_source = self.keys_on(self.source)
        on_target = self.keys_on(self.target)
        assert not on_source & on_target
        assert on_source | on_target == set(self.keys)


OPERATIONS = {
    "failover": OpenSlot.fail_over,
    "restart": OpenSlot.restart,
    "restart now": lambda slot, shard: slot.restart(shard, "NOW"),
    "handover": lambda slot, shard: slot.restart(shard, "FAILOVER"),
    "restart of the replica": partial(OpenSlot.restart, member=OpenSlot.replica),
}
on_each_side = pytest.mark.parametrize("shard", [0, 1], ids=["source", "target"])


@on_each_side
@pytest.mark.parametrize("operation", OPERATIONS)
def test_an_operation_at_any_step_of_migrate(operation, shard):
    slot = OpenSlot(shutdown_timeout=0, appendonly=operation == "restart now")
    for delay_ms in range(0, 12, 3):
        slot.migrate(*[2] * 20)
        slot.run(delay_ms)
        OPERATIONS[operation](slot, shard)
        slot.assert_each_key_is_on_one_shard()


@on_each_side
@pytest.mark.parametrize("durable", [0, 1])
@pytest.mark.parametrize("operation", ["failover", "restart", "handover"])
def test_an_operation_while_the_target_waits_for_its_replica(operation, durable, shard):
    slot = OpenSlot(shutdown_timeout=0, cluster_durable_replicas=durable)
    slot.hold_in_flight()
    OPERATIONS[operation](slot, shard)
    slot.assert_each_key_is_on_one_shard()


@pytest.mark.smoke
def test_a_failover_waits_for_a_migrate_whose_client_has_hung_up():
    slot = OpenSlot()
    slot.hold_in_flight().socket.close()
    slot.fail_over(0)
    slot.assert_each_key_is_on_one_shard()


def test_a_target_answers_before_it_hands_over_although_another_replica_is_slow():
    slot = OpenSlot()
    target = slot.target
    successor = slot.add_node("10.0.1.2")
    slot.shards[1].append(successor)
    slot.ask(successor, "CLUSTER", "MEET", *target.address)
    slot.run_until(lambda: len(successor.view.nodes) == len(slot.nodes), "it joins")
    slot.run(1000)
    slot.ask(successor, "CLUSTER", "REPLICATE", target.id)
    slot.run_until(slot.is_settled, "it syncs")
    client = slot.hold_in_flight()
    slot.ask(successor, "CLUSTER", "FAILOVER")
    slot.run_until(lambda: successor.server.is_primary, "it takes over")
    slot.assert_each_key_is_on_one_shard()
    assert client.replies[0] == "OK"


def test_keys_that_a_replaced_target_has_confirmed_are_deleted():
    """The source hears of the failover before it reads the target's reply."""
    slot = OpenSlot()
    target = slot.target
    slot.migrate(1)  # opens the connection
    slot.run(100)
    slot.source.after_turn = lambda node: node.server.gates.migrating_keys and node.pause()
    client = slot.migrate(5)
    slot.run(100)
    source = slot.source
    source.after_turn = lambda node: None
    assert len(slot.keys_on(target)) == 6
    slot.fail_over(1)
    source.view.mark_migrating(0, source.view.nodes[slot.shards[1][1].id])
    source.resume()
    slot.assert_each_key_is_on_one_shard()
    assert client.replies == ["OK"]


def test_a_migrate_that_has_waited_runs_when_the_shutdown_is_aborted():
    slot = OpenSlot()
    first = slot.hold_in_flight()
    slot.source.terminate()
    slot.run(20)
    second = slot.connect(slot.source)
    second.send(("MIGRATE", *slot.target.address, slot.keys[-1], 0, 1000))
    slot.run(20)
    assert slot.keys[-1] not in slot.keys_on(slot.target)
    assert slot.ask_all(slot.source, [("SET", tag_of(1), 1), ("SHUTDOWN", "ABORT")]) == ["OK", "OK"]
    slot.assert_each_key_is_on_one_shard()
    assert first.replies + second.replies == ["OK"] * 3


def test_only_now_with_force_abandons_a_migrate():
    slot = OpenSlot()
    source = slot.source
    slot.target.pause()
    slot.migrate(1)
    slot.run(20)
    slot.connect(source).send(("SHUTDOWN", "NOW"))
    slot.run(1000)
    assert source.is_alive
    slot.connect(source).send(("SHUTDOWN", "NOW", "FORCE"))
    slot.run(500)
    assert not source.is_alive
