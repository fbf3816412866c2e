"""A node that discards writes in a full sync says how many. One that discards none raises no alarm."""

from __future__ import annotations

from copy import deepcopy

import pytest

from shoal.node.resp.writer import encode_command
from shoal.node.server.replication.positions import RECORD_EVERY_MS
from tests.sim.failover.restarts import lose_data_files
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.gray_faults import fill_disk
from tests.sim.nodes.node import PORT, Node
from tests.sim.nodes.tool import run_tool

KEY = f"{tag_of(0)}list"
WRITE = "RPUSH", KEY, "x"
WRITE_BYTES = len(encode_command([word.encode() for word in WRITE]))
FIVE_COMMANDS = "discards writes that its primary lacks: 5 commands"
FIVE_WRITES = f"{FIVE_COMMANDS} in {5 * WRITE_BYTES} bytes of the replication stream"
FIVE_BY_SIZE = (
    "discards writes that its primary lacks: "
    f"an unknown number of commands in {5 * WRITE_BYTES} bytes of the replication stream"
)


class Shard(Cluster):
    """Three primaries. The first has replicas, and three writes that have reached them."""

    def __init__(self, replicas: int = 1, **directives: object) -> None:
        defaults = {"repl_diskless_sync_delay": 0, "repl_ping_replica_period": 100}
        super().__init__(1, (replicas, 0, 0), **defaults | directives)
        self.primary, self.replica, *self.others = self.shards[0]
        self.write(3)
        self.run(200)

    def write(self, count: int, node: Node | None = None) -> None:
        replies = self.ask_all(node or self.primary, [WRITE] * count)
        assert all(isinstance(reply, int) for reply in replies)

    def cut_off_replica(self) -> None:
        self.network.cut([self.primary.host], [self.replica.host], PORT)

    def take_over(self, node: Node | None = None) -> None:
        """The successor writes too, so that its offset passes that of the old primary."""
        node = node or self.replica
        self.ask(node, "CLUSTER", "FAILOVER", "TAKEOVER")
        self.run_until(lambda: isinstance(self.ask_all(node, [WRITE])[0], int), "the successor serves")
        self.write(20, node)

    def stop(self, node: Node) -> None:
        node.terminate()
        self.run_until(lambda: not node.is_alive, f"{node} stops")

    def reports(self, node: Node) -> list[str]:
        """Let all nodes sync, and return what this one has logged about lost writes."""
        for socket in self.network.sockets_of(self.primary.host):
            socket.close()  # the writes in transit stay lost
        self.network.heal()
        for each in self.nodes:
            if not each.is_alive:
                each.start()
        self.run(500)
        self.run_until(self.is_settled, "all nodes are in sync")
        lines = [line for line in self.log if f" {node} " in line and "This node " in line]
        return [
            line.partition("This node ")[2].rstrip(".")
            for line in lines
            if " writes" in line or "keys" in line
        ]


def test_a_deposed_primary_reports_its_writes_in_the_log_the_events_and_why():
    shard = Shard()
    shard.cut_off_replica()
    shard.write(5)
    shard.take_over()
    assert shard.reports(shard.primary) == [FIVE_WRITES]
    assert FIVE_WRITES in str(shard.ask(shard.primary, "CLUSTER", "EVENTS"))
    status, report = run_tool(shard, "why cluster")
    (finding,) = [each for each in report["cautions"] if each["cause"] == "discarded-writes"]
    assert status == 0
    assert FIVE_WRITES in finding["evidence"][0]


def test_a_replica_reports_its_keys_although_nodes_conf_has_missed_its_first_sync():
    shard = Shard(appendonly=True)
    shard.replica.view.awaits_copy = True
    shard.ask(shard.replica, "CLUSTER", "SAVECONFIG")
    shard.replica.kill()
    shard.primary.kill()
    lose_data_files(shard.primary)
    started_over = "discards all its keys (1), because its primary has started over without them"
    assert shard.reports(shard.replica) == [started_over]


def test_a_replica_that_is_ahead_of_the_winner_reports_after_a_second_failover():
    shard = Shard(replicas=3)
    ahead, third = shard.others
    shard.network.cut([shard.primary.host], [shard.replica.host, third.host], PORT)
    shard.write(5)
    shard.run(50)
    ahead.pause()
    shard.primary.kill(loses_power=True)
    shard.take_over()
    shard.run_until(lambda: third.view.myself.primary.id == shard.replica.id, "the third follows")
    shard.run(500)
    shard.take_over(third)
    ahead.resume()
    assert shard.reports(ahead) == [FIVE_WRITES]


@pytest.mark.parametrize("lost", [0, 5])
@pytest.mark.parametrize(
    ("directives", "crashes", "expected"),
    [
        ({"save": [(900, 1)]}, False, FIVE_BY_SIZE),
        ({"appendonly": True}, False, FIVE_BY_SIZE),
        ({"appendonly": True}, True, FIVE_COMMANDS),
        ({"appendonly": True, "aof_use_rdb_preamble": False}, True, FIVE_COMMANDS),
    ],
    ids=["snapshot", "AOF", "AOF after a crash", "plain AOF after a crash"],
)
def test_a_restarted_primary_reports_what_its_files_have(directives, crashes, expected, lost):
    shard = Shard(shutdown_timeout=0, **directives)
    shard.ask(shard.primary, "BGREWRITEAOF")
    shard.run(500)
    shard.write(2)
    shard.run(20)
    shard.cut_off_replica()
    shard.ask_all(shard.primary, [WRITE] * lost + [("SPUBLISH", KEY, "no write")])
    shard.primary.kill() if crashes else shard.stop(shard.primary)
    shard.take_over()
    assert shard.reports(shard.primary) == ([expected] if lost else [])


@pytest.mark.parametrize("lost", [0, 5])
@pytest.mark.parametrize("has_aof", [False, True], ids=["snapshot", "AOF"])
def test_a_replica_reports_what_its_restarted_primary_lacks(has_aof, lost):
    shard = Shard(appendonly=has_aof, cluster_replica_no_failover=True, cluster_node_timeout=5000)
    shard.ask_all(shard.primary, [WRITE, WRITE, ("SAVE",)])
    files = deepcopy(shard.primary.storage.files)
    shard.ask_all(shard.primary, [WRITE] * lost + [("SPUBLISH", KEY, "no write")])
    shard.run(50)
    shard.primary.kill()
    shard.primary.storage.files = files
    assert shard.reports(shard.replica) == ([FIVE_WRITES] if lost else [])


def test_a_last_write_that_changes_no_key_is_no_loss_after_a_clean_stop():
    shard = Shard(appendonly=True)
    shard.ask(shard.primary, "FLUSHALL")
    shard.run(RECORD_EVERY_MS + 2000)
    shard.ask(shard.primary, "FLUSHALL")
    shard.stop(shard.primary)
    shard.take_over()
    assert shard.reports(shard.primary) == []


def test_a_replica_reports_all_keys_if_its_primary_has_started_over():
    shard = Shard(save=[(900, 1)])
    shard.stop(shard.replica)
    shard.primary.kill()
    shard.primary.start()
    shard.run_until(lambda: shard.primary.view.state_ok, "the empty primary serves")
    shard.run(3000)  # until its peers have cleared the FAIL
    (report,) = [text for text in shard.reports(shard.replica) if "discards" in text]
    assert report.startswith("discards all its keys (1)")


def test_keys_that_a_restarted_primary_has_deleted_are_neither_reported_nor_kept():
    shard = Shard(appendonly=True)
    shard.stop(shard.replica)
    shard.ask(shard.primary, "DEL", KEY)
    shard.stop(shard.primary)
    assert shard.reports(shard.replica) == []
    assert not shard.replica.server.replication.last_copy.files


def test_keys_that_expire_on_a_replaced_primary_are_no_loss():
    shard = Shard(appendonly=True)
    shard.ask_all(shard.primary, [("SET", f"{KEY}:brief", "", "PX", 300), ("WAIT", 1, 0)])
    shard.stop(shard.primary)
    shard.run_until(lambda: shard.replica.server.is_primary, "the replica takes over")
    shard.run(500)
    cut = shard.network.cut([shard.primary.host], [node.host for node in shard.alive])
    shard.primary.start()
    shard.run_until(lambda: len(shard.primary.server.keyspace) == 1, "the key expires")
    shard.network.heal(cut)
    assert shard.reports(shard.primary) == []


@pytest.mark.parametrize("are_confirmed", [False, True])
def test_durable_mode_reports_only_confirmed_writes(are_confirmed):
    shard = Shard(replicas=2, cluster_durable_replicas=1)
    shard.cut_off_replica()
    if are_confirmed:
        shard.write(5)
    else:
        shard.network.cut([shard.primary.host], [shard.others[0].host], PORT)
        shard.connect(shard.primary).exchange([WRITE] * 5, lambda replies: None)
    shard.run(300)
    assert len(shard.primary.server.keyspace.databases[0].stored(KEY.encode())) == 8
    old = [shard.primary, *shard.others]
    shard.network.cut([node.host for node in old], [node.host for node in shard.nodes if node not in old])
    shard.ask(shard.replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    shard.run(3000)
    assert [text.startswith(FIVE_COMMANDS) for text in shard.reports(shard.primary)] == [True] * are_confirmed


def test_a_successor_that_caught_up_after_an_earlier_failover_has_all_writes():
    """It got the old primary's last writes under the next primary's ID."""
    shard = Shard(replicas=2, save=[(900, 1)])
    (lagging,) = shard.others
    shard.network.cut([shard.primary.host], [lagging.host], PORT)
    shard.write(5)
    shard.run(50)
    shard.ask(shard.primary, "SAVE")
    shard.primary.kill(loses_power=True)
    shard.take_over()
    shard.run_until(shard.is_settled, "the lagging replica catches up")
    shard.take_over(lagging)
    assert shard.reports(shard.primary) == []


def test_a_primary_that_has_served_for_less_than_a_tick_reports_its_writes():
    shard = Shard(appendonly=True, cluster_node_timeout=5000)
    shard.stop(shard.primary)
    shard.cut_off_replica()
    shard.primary.start()
    shard.run_until(lambda: shard.primary.view.state_ok, "it serves", every_ms=1)
    shard.write(5)
    shard.take_over()
    (report,) = shard.reports(shard.primary)
    assert report.startswith(FIVE_COMMANDS)


def test_a_replica_reports_a_primary_whose_snapshot_predates_its_first_replica():
    cluster = Cluster(1, (0, 1, 0), cluster_fast_failover="no", cluster_node_timeout=5000)
    primary, _, replica, _ = cluster.nodes
    cluster.ask_all(primary, [WRITE, ("SAVE",)])
    cluster.ask(replica, "CLUSTER", "REPLICATE", primary.id)
    assert cluster.ask_all(primary, [WRITE, ("WAIT", 1, 0)]) == [2, 1]
    primary.kill()
    primary.start()
    cluster.run(4000)
    assert "may discard writes" in str(run_tool(cluster, "why cluster")[1])


def test_a_node_that_changes_shards_says_how_many_keys_it_drops():
    shard = Shard()
    shard.ask(shard.replica, "CLUSTER", "REPLICATE", shard.shards[1][0].id)
    notice = "replaces all its keys (1) with the other dataset of its new primary"
    assert shard.reports(shard.replica) == [notice]
    assert notice in str(run_tool(shard, "events")[1])
    assert shard.replica.server.replication.lost_writes.last_report is None


def test_a_former_primary_reports_before_it_migrates_to_an_orphan():
    cluster = Cluster(0, (2, 1, 1), appendonly=True, repl_diskless_sync_delay=7)
    primary, *replicas = cluster.shards[0]
    orphan, last_replica = cluster.shards[1]
    cluster.ask_all(primary, [WRITE, ("WAIT", 2, 0)])
    cluster.run(1500)
    cluster.network.cut([primary.host], [replica.host for replica in replicas], PORT)
    cluster.ask_all(primary, [WRITE] * 5)
    primary.kill()
    last_replica.kill()
    cluster.run(12_000)
    cluster.network.heal()
    primary.start()
    cluster.run_until(lambda: orphan.server.replication.stream.attached, "a replica migrates")
    assert primary.view.myself.primary.id == orphan.id
    assert "discards writes" in cluster.ask(primary, "INFO", "replication")


def test_a_replica_that_cannot_save_leaves_the_migration_to_the_one_that_its_peers_choose():
    cluster = Cluster(0, (3, 1, 1))
    _, *replicas = cluster.shards[0]
    orphan, last_replica = cluster.shards[1]
    first, second, _ = sorted(replicas, key=lambda node: node.id)
    fill_disk(first)
    cluster.ask_all(first, [("CLUSTER", "SAVECONFIG")])
    cluster.run(2000)
    last_replica.kill()
    cluster.run(12_000)
    assert [node for node in replicas if node.view.myself.primary.id == orphan.id] == [second]
