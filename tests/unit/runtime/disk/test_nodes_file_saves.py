"""A node carries out what the cluster machine asks for while nodes.conf can, or cannot, be saved."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from random import Random

import pytest
import trio

from shoal.cluster import effects as fx
from shoal.cluster import events as ev
from shoal.cluster.messages import (
    FailoverAuthAck,
    FailoverAuthRequest,
    Message,
    MessageType,
    Ping,
    Update,
)
from shoal.cluster.settings import ClusterSettings
from shoal.node.runtime.disk.aof import AppendOnlyFile
from shoal.node.runtime.disk.nodes_file import NodesFile
from shoal.node.runtime.disk.nodes_file_saves import NodesFileSaves
from shoal.node.runtime.node import Node
from shoal.node.runtime.process.log import Log
from shoal.node.server.config.config import Config
from shoal.node.server.server import Server
from tests.cluster.stage import START_MS, A, B, C, D, Stage
from tests.unit.runtime.disk.faulty_disk import FaultyDisk


class Recorder:
    """Takes the place of the sockets."""

    def __init__(self, disk: FaultyDisk) -> None:
        self.disk = disk
        self.said: list[tuple[Message, int]] = []
        """Each message, and how many calls the disk had had by then."""

    def send(self, effect: fx.Send) -> None:
        self.said.append((effect.message, len(self.disk.calls)))


class NodeOnStage:
    """The stage's machine in a node with a disk: its effects are carried out as a running node does."""

    def __init__(self, folder: Path, stage: Stage) -> None:
        self.now = 0.0
        self.disk = FaultyDisk()
        self.server = Server(
            Config(dir=str(folder), cluster_enabled=True),
            Random(7),
            lambda: 0,
            now_ms=START_MS,
            run_id="a" * 40,
        )
        self.logfile = folder / "log"
        log = Log(str(self.logfile), "notice")
        file = NodesFile(folder / "nodes.conf", self.disk)
        file.load()
        self.node = Node(self.server, log, file, AppendOnlyFile(self.server, log))
        self.bus = self.node.bus = Recorder(self.disk)  # type: ignore[assignment]
        cluster = self.server.join_cluster(ClusterSettings(), Random(7), None, START_MS)
        cluster.machine = stage.machine
        self.config_saves = NodesFileSaves(cluster, file, log, is_saved=True, clock=lambda: self.now)
        self.node.use_nodes_file_saves(self.config_saves)

    def carry_out(self, effects: Sequence[fx.Effect]) -> list[Message]:
        """One turn, a second after the last; returns what was said in it."""
        self.now += 1
        self.bus.said.clear()
        self.server.effects += [effect for effect in effects if not isinstance(effect, fx.AnswerAdmin)]
        self.node.perform_effects()
        return [message for message, _ in self.bus.said]

    def fill_disk(self) -> None:
        """Leave no room, nor any that is kept for nodes.conf."""
        for reserve in Path(self.server.config.dir).glob("*.reserve"):
            reserve.unlink()
        self.disk.at, self.disk.fault = len(self.disk.calls), "ENOSPC"

    @property
    def saved(self) -> str:
        return (self.node.nodes_file.path).read_text() if self.node.nodes_file is not None else ""


def test_thousands_of_changes_in_a_turn_cost_one_save(tmp_path: Path) -> None:
    stage = Stage(A)
    node, effects = NodeOnStage(tmp_path, stage), list[fx.Effect]()
    for slot in range(2000):
        effects += stage.step(ev.DelSlots((slot,)))
    assert effects.count(fx.PersistConfig(fsync=True)) == 2000
    node.carry_out(effects)
    assert node.disk.calls.count("sync") <= 2, "one before the news is told, one before the replies"
    assert "2000-5460" in node.saved


def test_a_vote_is_on_disk_before_it_is_sent(tmp_path: Path) -> None:
    stage = Stage(B)
    node = NodeOnStage(tmp_path, stage)
    stage.fails(A, by=C)
    node.carry_out(stage.request(D, epoch=6))
    at = [calls for message, calls in node.bus.said if isinstance(message, FailoverAuthAck)]
    assert at and "sync_folder" in node.disk.calls[: at[0]]


def test_without_room_for_a_vote_none_is_sent_and_the_node_speaks_as_before(tmp_path: Path) -> None:
    stage = Stage(B)
    node = NodeOnStage(tmp_path, stage)
    stage.fails(A, by=C)
    node.fill_disk()
    said = node.carry_out(stage.request(D, epoch=6) + stage.receive(C, stage.ping(C)))
    assert not [message for message in said if isinstance(message, FailoverAuthAck)]
    (answer,) = [message for message in said if isinstance(message, Ping)]
    assert answer.header.current_epoch == 5, "6 is not on disk"
    assert answer.header.slots == stage.view.myself.bitmap
    assert node.logfile.read_text().count("No space left on device") == 1
    node.carry_out([])
    assert "lastVoteEpoch 6" in node.saved, "so it cannot vote in that epoch again"
    (answer,) = node.carry_out(stage.receive(C, stage.ping(C)))
    assert isinstance(answer, Ping) and answer.header.current_epoch == 6


def test_who_wins_an_election_and_cannot_save_that_takes_over_once_it_can(tmp_path: Path) -> None:
    stage = Stage(D, members=tuple(node for node in Stage(D).members.values() if node.id in (A, B, C, D)))
    node = NodeOnStage(tmp_path, stage)
    server = node.server
    server.gates.is_primary = False
    stage.step(ev.ReplicationProgress(100, True, stage.now_ms))
    assert [m for m in node.carry_out(stage.fails(A, by=B)) if isinstance(m, FailoverAuthRequest)]
    stage.votes(B, epoch=6)
    won = stage.votes(C, epoch=6)
    assert fx.BecomePrimary() in won
    node.fill_disk()
    said = node.carry_out(won)
    assert not server.is_primary
    assert said
    for message in said:
        assert not isinstance(message, Update)
        assert message.header is not None
        assert message.header.replica_of == A
        assert message.header.config_epoch == 1
    node.carry_out([])
    assert server.is_primary
    (answer,) = node.carry_out(stage.receive(C, stage.ping(C, MessageType.PING)))
    assert answer.header is not None and answer.header.config_epoch == 6


def test_changes_that_nobody_counts_on_are_saved_later_and_nothing_is_held_back(tmp_path: Path) -> None:
    stage = Stage(B)
    node = NodeOnStage(tmp_path, stage)
    node.fill_disk()
    said = node.carry_out([*stage.fails(A, by=C), *stage.receive(C, stage.ping(C))])
    assert [message for message in said if isinstance(message, Ping)]
    node.carry_out([])
    assert "fail" in node.saved
    assert "can be saved again" in node.logfile.read_text()


def test_what_is_saved_is_durable_before_the_data_that_came_after_it(tmp_path: Path) -> None:
    """A machine without power must not keep that keys moved away, and forget where to."""
    stage = Stage(A)
    node = NodeOnStage(tmp_path, stage)
    node.carry_out(stage.step(ev.SetSlotMigrating(1, B)))
    assert "sync" not in node.disk.calls[-4:]
    sync = node.config_saves.sync_before_data()
    assert sync is not None
    sync()
    node.disk.lose_what_is_not_durable()
    assert f"[1->-{B}]" in node.saved
    assert node.config_saves.sync_before_data() is None


@pytest.mark.parametrize("how", ["at once", "beside clients"])
def test_what_is_saved_is_durable_before_a_snapshot_made_after_it(tmp_path: Path, how: str) -> None:
    stage = Stage(A)
    node = NodeOnStage(tmp_path, stage)
    snapshots = node.node.snapshots

    async def save_beside_clients() -> bool:
        save = snapshots.begin(None)
        return save is not None and await snapshots.run(save, None)

    node.carry_out(stage.step(ev.SetSlotMigrating(1, B)))
    assert snapshots.save_now() if how == "at once" else trio.run(save_beside_clients)
    node.disk.lose_what_is_not_durable()
    assert f"[1->-{B}]" in node.saved


def test_a_sync_that_failed_is_tried_again_before_the_next_data(tmp_path: Path) -> None:
    stage = Stage(A)
    node = NodeOnStage(tmp_path, stage)
    node.carry_out(stage.step(ev.SetSlotMigrating(1, B)))
    sync = node.config_saves.sync_before_data()
    assert sync is not None
    node.disk.at, node.disk.fault = len(node.disk.calls), "EIO"
    with pytest.raises(OSError, match="Input/output error"):
        sync()
    again = node.config_saves.sync_before_data()
    assert again is not None
    again()
    node.disk.lose_what_is_not_durable()
    assert f"[1->-{B}]" in node.saved
