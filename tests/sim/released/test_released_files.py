"""The files of each release, which lack all fields that came later, keep their data and their shard."""

from __future__ import annotations

import re
import tarfile
from random import Random

import pytest

from shoal.cluster.settings import Layout
from shoal.cluster.slot_sets import slots_of
from shoal.cluster.voters.fencing import is_in_force
from tests.processes.fleet import SECRET
from tests.sim.failover.restarts import (
    FILES,
    fill,
    kept_key_counts,
    lose_data_files,
    restart_empty_and_serve,
    restarts_with_its_shards_data,
    stop,
    wait_for_sync,
)
from tests.sim.harness.scheduler import Scheduler
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS, Cluster
from tests.sim.nodes.network import Network
from tests.sim.nodes.node import BUS_PORT, PORT, Node
from tests.sim.nodes.storage import File
from tests.sim.released import FOLDER, MODES, MOVED_SLOTS, READS

DEFAULT = sorted(path.name.removesuffix(".tar.gz") for path in FOLDER.glob("*-default.tar.gz"))
DURABLE = sorted(path.name.removesuffix(".tar.gz") for path in FOLDER.glob("*-durable*.tar.gz"))
LAYOUT = {"cluster_layout": Layout(3, 1), "cluster_secret": (SECRET,), "cluster_durable_replicas": 1}

pytestmark = pytest.mark.parametrize("files", ["snapshot", "aof"])


class Upgraded(Cluster):
    """The cluster of an archive, not yet started. Only the addresses in nodes.conf are changed."""

    def __init__(self, name: str, files: str, size: int = 5, **directives: object) -> None:
        self.rng, self.scheduler, self.log = Random(0), Scheduler(), []
        self.scheduler.now = 1_000_000
        self.network = Network(self.scheduler, self.rng)
        common = {"cluster_node_timeout": NODE_TIMEOUT_MS, **FILES[files], **directives}
        own = MODES.get(name.partition("-")[2], {})
        self.nodes = [
            Node(
                self.network, self.rng, f"10.0.0.{number}", self.log, **common, **(own if number < 3 else {})
            )
            for number in range(size)
        ]
        self.shards = [self.nodes[:3], self.nodes[3:4], self.nodes[4:]]
        with tarfile.open(FOLDER / f"{name}.tar.gz") as archive:
            data = {entry.name: archive.extractfile(entry).read() for entry in archive if entry.isfile()}
        addresses = {
            re.search(rb"(?m)^(\w{40}) \S+ myself", data[f"{number}/nodes.conf"])[1]: node.host
            for number, node in enumerate(self.nodes)
        }
        for path, content in data.items():
            number, _, inside = path.partition("/")
            for node_id, host in addresses.items() if inside == "nodes.conf" else ():
                address = f" {host}:{PORT}@{BUS_PORT}".encode()
                content = re.sub(rb"(?m)^(%b) [\d.]*:\d+@\d+" % node_id, rb"\1" + address, content)
            self.nodes[int(number)].storage.files[inside] = File(bytearray(content), len(content))

    def start(self, *, without: Node | None = None) -> None:
        for node in self.nodes:
            if node is not without:
                node.start()
        self.run(100)
        self.run_until(self.is_settled, "the cluster serves")

    def assert_has_the_data(self) -> None:
        commands, replies = zip(*READS, strict=True)
        assert self.ask_all(self.owner_of(0), commands) == list(replies)
        assert all(len(node.server.keyspace) == 6 for node in self.shards[0] if node.is_alive)
        assert not any(map(kept_key_counts, self.nodes))


@pytest.mark.smoke
@pytest.mark.parametrize("name", DEFAULT + DURABLE)
def test_the_cluster_starts_records_its_shard_and_fails_over(name, files):
    cluster = Upgraded(name, files)
    cluster.start()
    cluster.assert_has_the_data()
    primary = cluster.owner_of(0)
    replica = next(node for node in cluster.shards[0] if node is not primary)
    cluster.ask(replica, "SAVE")
    assert restarts_with_its_shards_data(cluster, replica)
    assert replica.server.replication.provenance.recorded_shard == primary.view.myself.shard_id
    cluster.run_until(cluster.is_settled, "the replica has synced")
    primary.kill()
    cluster.run_until(cluster.is_settled, "a replica takes over")
    cluster.assert_has_the_data()
    assert cluster.ask(cluster.owner_of(0), "SET", "{b}new", "value") == "OK"


@pytest.mark.parametrize("name", DEFAULT + DURABLE)
def test_a_replica_takes_over_from_a_primary_that_has_lost_its_files(name, files):
    cluster = Upgraded(name, files)
    lose_data_files(cluster.nodes[0])
    cluster.start()
    assert not cluster.nodes[0].server.is_primary
    cluster.assert_has_the_data()


def test_replicas_without_a_record_wait_for_their_last_primary(files):
    cluster = Upgraded("4bc8a32d-default", files)
    primary, *replicas = cluster.shards[0]
    for node in cluster.nodes[1:]:
        node.start()
    cluster.run(10 * NODE_TIMEOUT_MS)
    assert not any(replica.server.is_primary for replica in replicas)
    primary.start()
    cluster.run_until(cluster.is_settled, "the cluster serves")
    assert cluster.owner_of(0) is primary
    cluster.assert_has_the_data()


@pytest.mark.parametrize("name", DEFAULT)
def test_a_replica_that_returns_to_an_unrelated_primary_keeps_its_keys(name, files):
    cluster = Upgraded(name, files)
    primary, replica, other = cluster.shards[0]
    cluster.start(without=replica)
    stop(cluster, other)
    restart_empty_and_serve(cluster, primary)
    fill(cluster, primary, 0, 10)
    replica.start()
    wait_for_sync(cluster, primary, replica)
    assert kept_key_counts(replica) == [6]


@pytest.mark.parametrize("name", ["8cb61e9f-layout", "81a858dc-record", "7eb3bc37-record"])
def test_a_cluster_with_a_layout_starts_its_record_and_takes_its_spare(name, files):
    cluster = Upgraded(name, files, 7, **LAYOUT)
    cluster.shards = [cluster.nodes[:2]]
    cluster.start()
    cluster.assert_has_the_data()
    cluster.run_until(lambda: all(is_in_force(node.view) for node in cluster.nodes), "the record starts")
    cluster.owner_of(0).kill()
    cluster.run_until(lambda: all(len(node.view.nodes) == 6 for node in cluster.alive), "it is replaced")
    cluster.assert_has_the_data()
    assert cluster.ask(cluster.owner_of(0), "SET", "{b}new", "value") == "OK"


@pytest.mark.smoke
@pytest.mark.parametrize("name", ["81a858dc-record", "7eb3bc37-record"])
def test_the_cluster_record_keeps_its_keepers_shards_and_migrations(name, files):
    cluster = Upgraded(name, files, 7, **LAYOUT)
    first = cluster.nodes[0]
    first.start()  # alone, so that all it knows comes from its file
    cluster.run(100)
    record = first.view.fencing_table
    assert len(record.acceptors.ids) >= len(record.shards) == 3
    moved = sorted(list(slots_of(move.slots)) for move in record.migrations)
    assert moved == [list(range(low, high + 1)) for low, high in MOVED_SLOTS]
    cluster.start(without=first)
    assert all(cluster.owner_of(slots[0]) is cluster.owner_of(16383) for slots in moved)
