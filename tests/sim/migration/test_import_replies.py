"""The target of a MIGRATE answers once its replicas have the keys."""

import pytest

from shoal.node.persistence.dump_payload import dump
from shoal.node.server.cluster.import_replies import MAX_WAIT_MS
from tests.sim.nodes import gray_faults
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.node import PORT
from tests.sim.nodes.tool import run_tool

KEYS = [f"{tag_of(0)}{number}" for number in range(20)]
RESTORES = [("RESTORE-ASKING", key, 0, dump(b"old")) for key in KEYS]


class OpenSlot:
    """A slot with old keys, on its way to a shard with one replica."""

    def __init__(self):
        self.cluster = Cluster(0, (0, 1, 0), cluster_node_timeout=3000)
        self.source, self.target, self.replica, _ = self.cluster.nodes
        self.cluster.ask_all(self.source, [("SET", key, "old") for key in KEYS])
        self.cluster.ask(self.target, "CLUSTER", "SETSLOT", 0, "IMPORTING", self.source.id)
        self.cluster.ask(self.source, "CLUSTER", "SETSLOT", 0, "MIGRATING", self.target.id)
        self.cluster.run(100)

    def break_link(self, *, refuses=False):
        return gray_faults.break_link(self.target, self.replica, PORT, refuses=refuses)

    def migrate(self, key, timeout_ms=1000):
        return "MIGRATE", *self.target.address, key, 0, timeout_ms

    def start(self, node, *commands):
        client = self.cluster.connect(node)
        client.send(*commands)
        self.cluster.run(MAX_WAIT_MS // 3)
        return client

    def values_after_fix(self):
        self.cluster.run_until(self.cluster.is_settled, "the nodes agree")
        assert run_tool(self.cluster, "fix", "--yes", "--force")[0] == 0
        return set(self.cluster.ask(self.cluster.owner_of(0), "MGET", *KEYS))


@pytest.mark.parametrize("refuses", [False, True])
def test_a_failover_of_the_target_loses_no_key_in_transit(refuses):
    slot = OpenSlot()
    slot.break_link(refuses=refuses)
    slot.start(slot.source, slot.migrate(KEYS[0]))
    slot.target.kill(loses_power=True)
    assert slot.values_after_fix() == {"old"}


def test_a_demoted_target_does_not_confirm_the_keys():
    slot = OpenSlot()
    slot.break_link()
    client = slot.start(slot.target, *RESTORES)
    slot.cluster.ask(slot.replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    slot.cluster.run(2 * MAX_WAIT_MS)
    assert client.replies == []
    assert not client.socket.is_open


def test_a_pipeline_runs_at_once_and_its_replies_wait_in_order():
    slot = OpenSlot()
    slot.replica.pause()
    client = slot.start(slot.target, *RESTORES)
    client.send(("PING",), ("QUIT",))
    assert slot.cluster.ask(slot.target, "DBSIZE") == len(KEYS)
    slot.cluster.run(50)
    assert client.replies == []
    slot.replica.resume()
    slot.cluster.run(50)
    assert client.replies == ["OK"] * len(KEYS) + ["PONG", "OK"]
    assert not client.socket.is_open


@pytest.mark.parametrize("fault", ["killed", "paused", "cut off"])
def test_a_broken_replica_delays_only_the_first_migrate(fault):
    slot = OpenSlot()
    {"killed": slot.replica.kill, "paused": slot.replica.pause, "cut off": slot.break_link}[fault]()
    client = slot.start(slot.source, *map(slot.migrate, KEYS))
    slot.cluster.run(MAX_WAIT_MS)
    assert client.replies == ["OK"] * len(KEYS)


def test_a_replica_that_has_caught_up_is_awaited_again():
    slot = OpenSlot()
    slot.replica.pause()
    slot.cluster.ask(slot.source, *slot.migrate(KEYS[0]))
    slot.replica.resume()
    slot.cluster.run(100)
    slot.replica.pause()
    assert slot.start(slot.source, slot.migrate(KEYS[1])).replies == []


def test_a_migrate_that_times_out_keeps_its_key_and_can_be_repeated():
    slot = OpenSlot()
    slot.break_link()
    commands = [slot.migrate(KEYS[0], 100), ("APPEND", KEYS[0], "er"), slot.migrate(KEYS[0])]
    error, *replies = slot.cluster.ask_all(slot.source, commands)
    assert str(error).startswith("IOERR")
    assert replies == [5, "OK"]
    assert slot.cluster.ask_all(slot.target, [("ASKING",), ("GET", KEYS[0])]) == ["OK", "older"]
    assert not slot.target.server.import_replies.held


def test_a_replica_that_has_heard_of_a_move_only_on_the_bus_is_not_elected():
    slot = OpenSlot()
    cluster = slot.cluster
    cluster.ask(slot.source, "SET", tag_of(1), "old")
    cluster.ask(slot.target, "CLUSTER", "BUMPEPOCH")  # as after an earlier slot of the same reshard
    cluster.run(3000)
    slot.break_link()
    cluster.ask(slot.target, "CLUSTER", "SETSLOT", 1, "IMPORTING", slot.source.id)
    cluster.ask(slot.source, "CLUSTER", "SETSLOT", 1, "MIGRATING", slot.target.id)
    cluster.ask(slot.source, *slot.migrate(tag_of(1)))
    for node in (slot.target, slot.source):
        cluster.ask(node, "CLUSTER", "SETSLOT", 1, "NODE", slot.target.id)
    cluster.run(200)
    slot.target.kill(loses_power=True)
    cluster.run(12_000)
    assert not slot.replica.server.is_primary


@pytest.mark.parametrize("is_pipelined", [False, True])
def test_a_claim_does_not_overtake_the_replication_stream(is_pipelined):
    slot = OpenSlot()
    cluster = slot.cluster
    cluster.ask(slot.target, "CLUSTER", "BUMPEPOCH")
    cluster.run(3000)
    slot.break_link()
    cluster.connect(slot.target).send(("CLUSTER", "SETSLOT", 0, "STABLE"))  # the replica falls behind
    cluster.run(200)
    importing = "CLUSTER", "SETSLOT", 1, "IMPORTING", slot.source.id
    node = "CLUSTER", "SETSLOT", 1, "NODE", slot.target.id
    client = cluster.connect(slot.target)
    if is_pipelined:
        client.send(importing, node)
    else:
        client.exchange([importing], lambda replies: client.send(node))
    cluster.run(1000)
    slot.target.kill(loses_power=True)
    cluster.run_until(lambda: slot.replica.server.is_primary, "the replica takes over")


def test_a_write_behind_a_held_reply_waits_for_its_quorum_once_durable_mode_is_on():
    cluster = Cluster(0, (2, 0, 0), cluster_node_timeout=3000)
    target, healthy, cut_off = cluster.shards[0]
    gray_faults.break_link(target, cut_off, PORT)
    client = cluster.connect(target)
    client.send(RESTORES[0])
    cluster.run(10)
    for node in (healthy, cut_off, target):
        cluster.ask(node, "CONFIG", "SET", "cluster-durable-replicas", 1)
    cluster.run(500)
    healthy.pause()
    client.send(("SET", KEYS[1], "new"))
    cluster.run(10)
    client.send(("PING",))  # on its own, this reply would need no quorum
    cluster.run(MAX_WAIT_MS)
    assert client.replies == []
    healthy.resume()
    cluster.run(100)
    assert client.replies == ["OK", "OK", "PONG"]
