"""The checker of unserved keys fails on bad histories, which these tests make by hand."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.sim.actors.clients import BUSY_SLOTS, TAG_OF
from tests.sim.checkers import Violation
from tests.sim.checkers.convergence import unfinished
from tests.sim.checkers.datasets import LARGE_SUFFIX, MARKER, database_of
from tests.sim.harness.options import draw_options
from tests.sim.harness.world import World
from tests.sim.nodes.storage import File

SLOT = BUSY_SLOTS[0]
KEY, LARGE = (b"{%s}%s" % (TAG_OF[SLOT], name) for name in (MARKER, LARGE_SUFFIX))


class History:
    """Three primaries. The source has served one value."""

    def __init__(self):
        options = draw_options(0)
        directives = options.directives | {"cluster_durable_replicas": 0, "appendonly": False, "save": ()}
        directives |= {"cluster_node_timeout": 1000, "cluster_durable_linearizable_reads": False}
        options = replace(options, replicas=(0, 0, 0), directives=directives, has_spare=False)
        self.world = world = World(0, replace(options, durable_replicas=0, has_small_shard=False))
        for node in world.nodes:
            node.start()
        world.converge(world._problems)
        self.checker = world.unserved_keys
        self.source = world.owner_of(SLOT)
        self.target = next(node for node in world.nodes if node is not self.source)
        world.ask(self.source, "SET", KEY, "old")
        self.checker.require_served_values()

    def force_slot(self):
        """The source's disk is full, so its key stays."""
        self.source.storage.free_bytes = 0
        self.checker.forcing_slots(self.target, 1 << SLOT)
        self.world.ask(self.target, "CLUSTER", "SETSLOT", SLOT, "NODE", self.target.id)
        self.world.ask(self.target, "CLUSTER", "BUMPEPOCH")
        self.world.run_until(lambda: not self.source.view.myself.slot_bits >> SLOT & 1, "the slot moves")

    def snapshot(self):
        self.world.ask(self.source, "SAVE")
        return self.source.storage.files["dump.rdb"].data

    def keep_copy(self, data, *, is_synced=True):
        self.source.storage.sync_names()
        self.source.storage.files["dump.rdb.kept-1"] = File(data, len(data) * is_synced)

    def remove_unserved_key(self):
        self.world.ask(self.source, "CLUSTER", "SETSLOT", SLOT, "STABLE")
        database_of(self.source).delete(KEY)
        self.checker.turned(self.source)


@pytest.fixture
def history():
    return History()


def test_a_deleted_key_must_not_come_back(history):
    history.force_slot()
    history.checker.written(history.target, set(), history.checker.writing([KEY]))
    history.checker.check_served_values()
    history.world.ask(history.target, "SET", KEY, "old")
    with pytest.raises(Violation, match="revived"):
        history.checker.check_served_values()


def test_a_forced_slot_excuses_no_later_write(history):
    history.force_slot()
    history.checker.written(history.target, {(KEY, b"new")}, history.checker.writing([KEY]))
    with pytest.raises(Violation, match="lost"):
        history.checker.check_served_values()


def test_a_partial_value_must_not_be_served(history):
    history.world.ask(history.source, "SADD", LARGE, "first")
    history.checker.watch_large(LARGE)
    with pytest.raises(Violation, match=r"partial value: .* serves"):
        history.checker.turned(history.source)


def test_a_partial_value_must_not_be_kept(history):
    history.world.ask(history.source, "SADD", LARGE, "first")
    history.keep_copy(history.snapshot())
    with pytest.raises(Violation, match=r"partial value: dump\.rdb\.kept-1"):
        history.checker.review()


def test_a_last_copy_must_not_be_destroyed(history):
    history.force_slot()
    with pytest.raises(Violation, match="last copy"):
        history.remove_unserved_key()
    with pytest.raises(Violation, match="last copy"):
        history.checker.check_served_values()


def test_a_last_copy_may_go_only_once_its_file_is_synced(history):
    data = history.snapshot()
    history.force_slot()
    history.keep_copy(data, is_synced=False)
    with pytest.raises(Violation, match="last copy"):
        history.remove_unserved_key()
    history.source.storage.write_back()
    history.checker.check_served_values()


def test_a_run_without_crashes_must_leave_no_kept_copy(history):
    history.checker.check_calm_period()
    history.keep_copy(history.snapshot())
    with pytest.raises(Violation, match="needless kept copy"):
        history.checker.check_calm_period()


def test_only_setslot_stable_excuses_keys_of_another_shard(history):
    world, source, target = history.world, history.source, history.target
    database_of(target).load(KEY, b"stray", None)
    assert f"{target} has keys of slot {SLOT}, which it does not own" in unfinished(world)
    world.ask(target, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id)
    world.ask(target, "CLUSTER", "SETSLOT", SLOT, "STABLE")
    assert not list(unfinished(world))
