"""The order of cluster effects and nodes.conf saves, on a healthy disk and a full one."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from random import Random

import pytest
import trio

from shoal.cluster import effects as fx
from shoal.cluster import events as ev
from shoal.cluster.bus.messages import (
    FailoverAuthAck,
    FailoverAuthRequest,
    Message,
    MessageType,
    Ping,
    Update,
)
from shoal.cluster.settings import ClusterSettings
from shoal.node.runtime.cluster_node import ClusterNodeRuntime
from shoal.node.runtime.disk.aof import AppendOnlyFile
from shoal.node.runtime.disk.nodes_file import NodesFile
from shoal.node.runtime.disk.nodes_file_saves import NodesFileSaves
from shoal.node.runtime.process.log import Log
from shoal.node.server.cluster_wiring import join_cluster
from shoal.node.server.config.config import Config
from shoal.node.server.server import Server
from tests.cluster.stage import START_MS, A, B, C, D, Stage
from tests.unit.runtime.disk.faulty_disk import FaultyDisk


class Recorder:
    """Replaces the cluster bus."""

    def __init__(self, disk: FaultyDisk) -> None:
        self.disk = disk
        self.sent: list[tuple[Message, int]] = []
        """Each message, with the number of disk calls before it."""

    def send(self, effect: fx.Send) -> None:
        self.sent.append((effect.message, len(self.disk.calls)))


class NodeOnStage:
    """Runs the stage's state machine in a node that performs its effects on a `FaultyDisk`."""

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
        self.node = ClusterNodeRuntime(self.server, log, file, AppendOnlyFile(self.server, log))
        self.bus = self.node.bus = Recorder(self.disk)  # type: ignore[assignment]
        cluster = join_cluster(self.server, ClusterSettings(), Random(7), None, START_MS)
        cluster.machine = stage.machine
        cluster.view = stage.machine.view
        self.config_saves = NodesFileSaves(cluster, file, log, is_saved=True, clock=lambda: self.now)
        self.node.use_nodes_file_saves(self.config_saves)

    def perform(self, effects: Sequence[fx.Effect]) -> list[Message]:
        """Advance a second and perform the effects. Returns the messages sent."""
        self.now += 1
        self.bus.sent.clear()
        self.server.cluster.view_version += 1  # the stage has stepped the machine directly
        self.server.effects += [effect for effect in effects if not isinstance(effect, fx.AnswerAdmin)]
        self.node.perform_effects()
        return [message for message, _ in self.bus.sent]

    def fill_disk(self) -> None:
        """Delete the reserve and make the next call fail with ENOSPC."""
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
    node.perform(effects)
    assert node.disk.calls.count("sync") <= 2, "one before the broadcast, one before the replies"
    assert "2000-5460" in node.saved


def test_a_vote_is_on_disk_before_it_is_sent(tmp_path: Path) -> None:
    stage = Stage(B)
    node = NodeOnStage(tmp_path, stage)
    stage.fails(A, by=C)
    node.perform(stage.request(D, epoch=6))
    at = [calls for message, calls in node.bus.sent if isinstance(message, FailoverAuthAck)]
    assert at and "sync_directory" in node.disk.calls[: at[0]]


def test_on_a_full_disk_a_node_does_not_vote_and_announces_its_saved_state(tmp_path: Path) -> None:
    stage = Stage(B)
    node = NodeOnStage(tmp_path, stage)
    stage.fails(A, by=C)
    node.fill_disk()
    sent = node.perform(stage.request(D, epoch=6) + stage.receive(C, stage.ping(C)))
    assert not [message for message in sent if isinstance(message, FailoverAuthAck)]
    (answer,) = [message for message in sent if isinstance(message, Ping)]
    assert answer.header.current_epoch == 5, "6 is not on disk"
    assert answer.header.slots == stage.view.myself.bitmap
    assert node.logfile.read_text().count("No space left on device") == 1
    node.perform([])
    assert "lastVoteEpoch 6" in node.saved, "so it cannot vote in that epoch again"
    (answer,) = node.perform(stage.receive(C, stage.ping(C)))
    assert isinstance(answer, Ping) and answer.header.current_epoch == 6


@pytest.mark.parametrize("is_takeover", [False, True], ids=["a win is undone", "a takeover waits"])
def test_a_replica_takes_over_only_after_saving(tmp_path: Path, is_takeover: bool) -> None:
    stage = Stage(D, members=tuple(node for node in Stage(D).members.values() if node.id in (A, B, C, D)))
    node = NodeOnStage(tmp_path, stage)
    server = node.server
    server.gates.is_primary = False
    stage.step(ev.ReplicationProgress(100, True, stage.now_ms, has_current_files=True))
    assert [m for m in node.perform(stage.fails(A, by=B)) if isinstance(m, FailoverAuthRequest)]
    stage.votes(B, epoch=6)
    won = stage.step(ev.Failover(ev.FailoverMode.TAKEOVER)) if is_takeover else stage.votes(C, epoch=6)
    assert fx.BecomePrimary(may_undo=not is_takeover) in won
    node.fill_disk()
    sent = node.perform(won)
    assert not server.is_primary
    assert sent
    for message in sent:
        assert not isinstance(message, Update)
        assert message.header is not None
        assert message.header.replica_of == A
        assert message.header.config_epoch == 1
    node.perform([])
    assert server.is_primary == is_takeover
    assert ("myself,master" in node.saved) == is_takeover
    (answer,) = node.perform(stage.receive(C, stage.ping(C, MessageType.PING)))
    assert answer.header is not None and answer.header.config_epoch == (7 if is_takeover else 1)


def test_a_failed_non_durable_save_is_retried_and_holds_nothing_back(tmp_path: Path) -> None:
    stage = Stage(B)
    node = NodeOnStage(tmp_path, stage)
    node.fill_disk()
    sent = node.perform([*stage.fails(A, by=C), *stage.receive(C, stage.ping(C))])
    assert [message for message in sent if isinstance(message, Ping)]
    node.perform([])
    assert "fail" in node.saved
    assert "can be saved again" in node.logfile.read_text()


def test_a_failed_save_of_changed_slots_is_not_retried_in_every_turn(tmp_path: Path) -> None:
    stage = Stage(B)
    node = NodeOnStage(tmp_path, stage)
    node.fill_disk()
    stage.machine.view.unassign(stage.machine.view.myself.slot_bits)
    node.perform([fx.PersistConfig(fsync=False)])
    assert node.server.cluster.save_error
    calls = len(node.disk.calls)
    node.node.perform_effects()
    assert len(node.disk.calls) == calls


def test_nodes_conf_is_durable_before_later_data(tmp_path: Path) -> None:
    """After a power loss, migrated keys must not be gone without the open slot that locates them."""
    stage = Stage(A)
    node = NodeOnStage(tmp_path, stage)
    node.perform(stage.step(ev.SetSlotMigrating(1, B)))
    assert "sync" not in node.disk.calls[-4:]
    sync = node.config_saves.sync_before_data()
    assert sync is not None
    sync()
    node.disk.lose_unsynced()
    assert f"[1->-{B}]" in node.saved
    assert node.config_saves.sync_before_data() is None


@pytest.mark.parametrize("how", ["at once", "in the background"])
def test_nodes_conf_is_durable_before_a_later_snapshot(tmp_path: Path, how: str) -> None:
    stage = Stage(A)
    node = NodeOnStage(tmp_path, stage)
    snapshots = node.node.snapshots

    async def save_in_background() -> bool:
        save = snapshots.begin(None)
        return save is not None and await snapshots.run(save, None)

    node.perform(stage.step(ev.SetSlotMigrating(1, B)))
    assert snapshots.save_now() if how == "at once" else trio.run(save_in_background)
    node.disk.lose_unsynced()
    assert f"[1->-{B}]" in node.saved


@pytest.mark.parametrize("how", ["first rewrite", "blocking rewrite", "switch of increments"])
async def test_nodes_conf_is_durable_before_a_later_file_of_the_aof(tmp_path: Path, how: str) -> None:
    """With no further write, no periodic fsync would follow."""
    stage = Stage(A)
    node = NodeOnStage(tmp_path, stage)
    append_only = node.node.append_only
    if how != "first rewrite":
        append_only.open_at_start()
    node.perform(stage.step(ev.SetSlotMigrating(1, B)))
    async with trio.open_nursery() as nursery:
        if how == "blocking rewrite":
            append_only.replace()
        else:
            append_only.run_with(nursery.start_soon)
            append_only.begin_rewrite(None) if how == "first rewrite" else append_only.appender.switch(None)
    node.disk.lose_unsynced()
    assert f"[1->-{B}]" in node.saved


def test_a_sync_that_failed_is_tried_again_before_the_next_data(tmp_path: Path) -> None:
    stage = Stage(A)
    node = NodeOnStage(tmp_path, stage)
    node.perform(stage.step(ev.SetSlotMigrating(1, B)))
    sync = node.config_saves.sync_before_data()
    assert sync is not None
    node.disk.at, node.disk.fault = len(node.disk.calls), "EIO"
    with pytest.raises(OSError, match="Input/output error"):
        sync()
    again = node.config_saves.sync_before_data()
    assert again is not None
    again()
    node.disk.lose_unsynced()
    assert f"[1->-{B}]" in node.saved
