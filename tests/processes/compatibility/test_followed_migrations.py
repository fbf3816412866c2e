"""A Shoal replica follows the slot migrations of Redis and Valkey, and a node starts from their files."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from random import Random

import pytest

from shoal.cli.file_checks import check_snapshot
from shoal.node.persistence.migration_records import FOREIGN_PEER
from tests.processes import mixed_cluster
from tests.processes.compatibility.datasets import dataset_of, send
from tests.processes.compatibility.servers import PROGRAMS, REAL
from tests.processes.compatibility.transfers import OPTIONS, catch_up, restart_from_files, rewrite
from tests.processes.mixed_cluster import id_of, replicate, role
from tests.processes.nodes import HOST, SHOAL, Node, running_node, wait_until
from tests.support.peers import needs
from tests.unit.persistence.random_values import commands_for

pytestmark = [pytest.mark.processes, needs(*REAL.values())]

SLOT, TAG = 0, b"{06S}"
REDIS, VALKEY = "redis 8.8", "valkey 9.1"
with_atomic_migration = pytest.mark.parametrize("name", [REDIS, VALKEY])


@dataclass
class Shards:
    """Two real primaries, and a Shoal node that can become the target's replica."""

    name: str
    source: Node
    target: Node
    ours: Node

    def write(self, seed: int) -> None:
        rng = Random(seed)
        keys = [b"%b%d:%d" % (TAG, seed, number) for number in range(30)]
        send(self.source, [command for key in keys for command in commands_for(rng, key)])

    def start_move(self, source: Node, target: Node) -> None:
        if self.name == REDIS:
            target.ask("CLUSTER", "MIGRATION", "IMPORT", SLOT, SLOT)
        else:
            source.ask("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", id_of(target))

    def start_endless_import(self) -> None:
        """Let the target receive all keys, but not the slot."""
        total = self.source.ask("DBSIZE") + self.target.ask("DBSIZE")
        self.hold_handoff(is_held=True)
        self.start_move(self.source, self.target)
        wait_until(lambda: stored_keys(self.target) == total, "the keys have arrived")

    def hold_handoff(self, *, is_held: bool) -> None:
        if self.name == REDIS:
            point = ("migrate-main-channel", "handoff-prep") if is_held else ("", "")
            self.source.ask("DEBUG", "ASM-FAILPOINT", *point)
        else:
            self.source.ask("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", int(is_held))

    def cancel(self) -> None:
        if self.name == REDIS:
            self.target.ask("CLUSTER", "MIGRATION", "CANCEL", "ALL")
        else:
            self.source.ask("CLUSTER", "CANCELSLOTMIGRATIONS")

    def check_replica(self) -> None:
        mixed_cluster.wait_for_agreement([self.source, self.target, self.ours])
        catch_up(self.ours, self.target)
        assert dataset_of(self.ours) == dataset_of(self.target)
        assert stored_keys(self.ours) == stored_keys(self.target)
        assert "CRITICAL" not in self.ours.log
        assert self.ours.log.count("Full resync from master") == 1


@contextmanager
def two_shards(directory: Path, name: str) -> Iterator[Shards]:
    with mixed_cluster.started(directory, [PROGRAMS[name], PROGRAMS[name], SHOAL], *OPTIONS) as nodes:
        mixed_cluster.share_slots(nodes[:2])
        mixed_cluster.introduce(nodes)
        wait_until(lambda: all(map(mixed_cluster.is_healthy, nodes)), "the cluster serves")
        shards = Shards(name, *nodes)
        shards.write(seed=1)
        yield shards


def stored_keys(node: Node) -> int:
    """Count a server's keys in a snapshot, which includes the hidden ones."""
    wait_until(lambda: send(node, [("SAVE",)]) == [b"OK"], "no other snapshot is running")
    return check_snapshot(node.directory / "dump.rdb", 0).keys


@with_atomic_migration
def test_a_replica_that_sees_its_primary_drained_keeps_no_copy(tmp_path: Path, name: str) -> None:
    follows_slots = ("--cluster-allow-replica-migration", "yes")
    programs = [PROGRAMS[name], PROGRAMS[name], SHOAL]
    with mixed_cluster.started(tmp_path, programs, *OPTIONS, *follows_slots) as nodes:
        source, target, ours = nodes
        source.ask("CLUSTER", "ADDSLOTS", SLOT)
        target.ask("CLUSTER", "ADDSLOTSRANGE", SLOT + 1, 16383)
        mixed_cluster.introduce(nodes)
        wait_until(lambda: all(map(mixed_cluster.is_healthy, nodes)), "the cluster serves")
        shards = Shards(name, *nodes)
        shards.write(seed=1)
        replicate(ours, source)

        shards.start_move(source, target)
        wait_until(lambda: mixed_cluster.follows(ours, target), "the replica follows the slot")

        assert ours.ask("DBSIZE") == 30
        assert not list(ours.directory.glob("*.kept-*"))


@with_atomic_migration
def test_a_replica_follows_a_cancelled_import_a_complete_one_and_an_export(tmp_path: Path, name: str) -> None:
    with two_shards(tmp_path, name) as shards:
        source, target, ours = shards.source, shards.target, shards.ours
        replicate(ours, target)
        shards.start_endless_import()
        shards.check_replica()
        assert ours.ask("DBSIZE") == 0
        shards.cancel()
        wait_until(lambda: not stored_keys(target), "the import is undone")
        shards.check_replica()

        shards.start_endless_import()
        shards.write(seed=2)
        shards.hold_handoff(is_held=False)
        wait_until(lambda: not stored_keys(source), "the slot has moved")
        shards.check_replica()
        assert ours.ask("DBSIZE") == 60
        with running_node(tmp_path / "reader", *OPTIONS) as reader:
            restart_from_files(reader, target)
            assert dataset_of(reader) == dataset_of(target)

        shards.start_move(target, source)
        wait_until(lambda: not stored_keys(target), "the slot has moved back")
        shards.check_replica()
        assert FOREIGN_PEER not in (ours.directory / "nodes.conf").read_text()


@with_atomic_migration
@pytest.mark.parametrize("learns_from", ["stream", "full sync"])
def test_a_promoted_replica_discards_an_unfinished_import(
    tmp_path: Path, name: str, learns_from: str
) -> None:
    with two_shards(tmp_path, name) as shards:
        if learns_from == "stream":
            replicate(shards.ours, shards.target)
        shards.start_endless_import()
        if learns_from == "full sync":
            replicate(shards.ours, shards.target)
        shards.check_replica()
        shards.target.kill()
        shards.ours.ask("CLUSTER", "FAILOVER", "TAKEOVER")
        wait_until(lambda: not stored_keys(shards.ours), "the keys are deleted")


def test_the_record_of_another_import_does_not_end_a_restarted_replicas_doubt(tmp_path: Path) -> None:
    with two_shards(tmp_path, VALKEY) as shards:
        source, target, ours = shards.source, shards.target, shards.ours
        replicate(ours, target)
        shards.start_endless_import()
        catch_up(ours, target)
        ours.ask("SAVE")
        restart_as_shoal(ours, "--appendonly", "no")
        catch_up(ours, target)
        assert ours.log.count("Full resync from master") == 1  # another one would end the doubt
        source.ask("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT + 1, SLOT + 1, "NODE", id_of(target))
        nodes_conf = ours.directory / "nodes.conf"
        wait_until(lambda: nodes_conf.read_text().count(FOREIGN_PEER) == 2, "it has both records")
        ours.ask("CLUSTER", "FAILOVER", "TAKEOVER")  # in sync, so the takeover adds no doubt
        wait_until(lambda: not stored_keys(ours), "the keys are deleted")
        assert [check_snapshot(path, 0).keys for path in ours.directory.glob("*.kept-*")] == [30]


def test_a_replica_does_not_repeat_the_takeover_that_valkey_propagates(tmp_path: Path) -> None:
    with (
        two_shards(tmp_path, VALKEY) as shards,
        mixed_cluster.started(tmp_path / "successor", [PROGRAMS[VALKEY]], *OPTIONS) as (successor,),
    ):
        target, ours = shards.target, shards.ours
        mixed_cluster.introduce([shards.source, target, ours, successor])
        ours.ask("CONFIG", "SET", "cluster-replica-no-failover", "yes")
        for replica in (ours, successor):
            replicate(replica, target)
        shards.start_endless_import()
        for replica in (ours, successor):
            catch_up(replica, target)
        target.kill()
        successor.ask("CLUSTER", "FAILOVER", "TAKEOVER")
        wait_until(lambda: not stored_keys(ours), "the keys are deleted")
        assert role(ours) == "slave"


def test_a_promoted_replica_trims_what_redis_has_exported(tmp_path: Path) -> None:
    with two_shards(tmp_path, REDIS) as shards:
        source, ours = shards.source, shards.ours
        replicate(ours, source)
        source.ask("DEBUG", "ASM-TRIM-METHOD", "none")
        shards.start_move(source, shards.target)
        wait_until(lambda: not ours.ask("DBSIZE"), "the keys are hidden")
        assert stored_keys(ours) == 30
        source.kill()
        ours.ask("CLUSTER", "FAILOVER", "TAKEOVER")
        wait_until(lambda: not stored_keys(ours), "the keys are deleted")


@pytest.mark.parametrize(
    ("name", "record_in"),
    [(REDIS, "snapshot"), (VALKEY, "snapshot"), (VALKEY, "base"), (VALKEY, "increment")],
)
def test_a_node_discards_the_unfinished_import_in_its_files(
    tmp_path: Path, name: str, record_in: str
) -> None:
    with two_shards(tmp_path, name) as shards:
        target = shards.target
        target.ask("SET", "{6ZJ}own", 1)
        shards.start_endless_import()
        if record_in == "base":
            rewrite(target, "yes")
        restart_as_shoal(target, "--appendonly", "no" if record_in == "snapshot" else "yes")
        assert target.ask("KEYS", "*") == ["{6ZJ}own"]
        wait_until(lambda: stored_keys(target) == 1, "the keys are deleted")


@with_atomic_migration
def test_an_outdated_record_in_the_files_deletes_nothing(tmp_path: Path, name: str) -> None:
    with two_shards(tmp_path, name) as shards:
        shards.start_endless_import()
        shards.hold_handoff(is_held=False)
        wait_until(lambda: not stored_keys(shards.source), "the slot has moved")
        restart_as_shoal(shards.target, "--appendonly", "no")
        assert shards.target.ask("DBSIZE") == 30


def restart_as_shoal(node: Node, *directives: str) -> None:
    node.ask("CLUSTER", "SAVECONFIG")
    node.kill()
    node.command = SHOAL
    node.directives = (*mixed_cluster.OPTIONS, *directives)
    node.start()


@pytest.mark.parametrize("name", ["redis 7.0", "redis 8.0", REDIS, "valkey 8.1", VALKEY])
def test_a_replica_follows_moves_key_by_key_and_takes_over(tmp_path: Path, name: str) -> None:
    patience = ("TIMEOUT", 60_000) if name.startswith("valkey") else ()
    with two_shards(tmp_path, name) as shards:
        source, target, ours = shards.source, shards.target, shards.ours
        replicate(ours, target)
        catch_up(ours, target)
        for giver, taker in ((source, target), (target, source), (source, target)):
            taker.ask("CLUSTER", "SETSLOT", SLOT, "IMPORTING", id_of(giver), *patience)
            giver.ask("CLUSTER", "SETSLOT", SLOT, "MIGRATING", id_of(taker), *patience)
            giver.ask("MIGRATE", HOST, taker.port, "", 0, 60_000, "KEYS", *giver.ask("KEYS", "*"))
            for node in (taker, giver):
                node.ask("CLUSTER", "SETSLOT", SLOT, "NODE", id_of(taker), *patience)
            shards.check_replica()
        expected = dataset_of(target)
        ours.ask("CLUSTER", "FAILOVER", "TAKEOVER")
        wait_until(lambda: role(target) == "slave", "the roles are swapped")
        assert ours.ask("DBSIZE") == 30
        assert dataset_of(ours) == expected
