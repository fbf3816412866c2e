"""Saving nodes.conf on a disk that stays full, because another writer takes all freed space."""

import errno
from contextlib import suppress
from itertools import count
from random import Random

import pytest

from shoal.cluster.bus.messages import NodeFlag
from shoal.cluster.nodes_conf.config_file import format_config
from shoal.cluster.state.saved import SavedConfig, SavedNode
from shoal.node.runtime.disk.nodes_file_reserves import RESERVE_BYTES
from tests.sim.nodes.storage import FaultyNodesFile, File, MemoryDisk, NodesConf, Storage

CHANGES_PER_SAVE = 7
COMPLETE_RESERVES = {"nodes.conf.1.reserve": RESERVE_BYTES, "nodes.conf.2.reserve": RESERVE_BYTES}


class Crash(BaseException):
    pass


def state(epoch, peer_count=0):
    myself = SavedNode("a" * 40, "127.0.0.1", 7000, bus_port=17000, flags=NodeFlag.MYSELF | NodeFlag.PRIMARY)
    peers = [
        SavedNode(f"{number:040}", "127.0.0.2", 7000, bus_port=17000, flags=NodeFlag.PRIMARY)
        for number in range(peer_count)
    ]
    return SavedConfig((myself, *peers), current_epoch=epoch, last_vote_epoch=epoch)


def start(storage, before_change=lambda _: None):
    file = FaultyNodesFile(NodesConf(storage), MemoryDisk(storage, before_change))
    file.load(pytest.fail)
    return file


def full_storage():
    storage = Storage()
    storage.has_hard_links = True
    start(storage).save(state(0), fsync=True)
    storage.write_back()
    storage.free_bytes = 0
    return storage


def reserve_sizes(storage):
    return {name: len(file.data) for name, file in storage.files.items() if name.endswith(".reserve")}


def raise_at(step, error):
    changes = count()

    def before_change(_):
        if next(changes) == step:
            raise error

    return before_change


@pytest.mark.parametrize("restarts", [False, True])
def test_a_growing_state_is_saved_again_and_again(restarts):
    storage = full_storage()
    file = start(storage)
    for epoch in range(1, 7):
        file = start(storage) if restarts else file
        file.save(state(epoch, 50 * epoch), fsync=False)
        storage.lose_power(Random(epoch))
        assert NodesConf(storage).load() == state(epoch, 50 * epoch)


def test_a_moment_with_little_space_costs_no_reserve():
    storage = full_storage()
    file = start(storage)
    for epoch, free_bytes in enumerate([0, 1000, 0, 0, 1000, 1000, 0, 0, 0]):
        storage.free_bytes = free_bytes
        file.save(state(epoch), fsync=True)
    assert NodesConf(storage).load() == state(8)


def test_reserves_that_cannot_grow_keep_their_space():
    storage = full_storage()
    file = start(storage)
    storage.free_bytes = RESERVE_BYTES
    for epoch in range(4):
        file.save(state(epoch, 600), fsync=True)
    assert NodesConf(storage).load() == state(3, 600)


def test_failed_growth_gives_its_space_back():
    storage = full_storage()
    storage.free_bytes = RESERVE_BYTES
    start(storage).save(state(1, 600), fsync=True)
    assert reserve_sizes(storage) == COMPLETE_RESERVES


def test_used_reserves_are_allocated_again_once_there_is_space():
    storage = full_storage()
    storage.has_hard_links = False
    file = start(storage)
    file.save(state(1), fsync=True)
    storage.free_bytes = None
    file.save(state(2), fsync=True)
    assert reserve_sizes(storage) == COMPLETE_RESERVES


def test_the_reserve_of_an_earlier_release_is_adopted_and_frees_space_for_the_next_save():
    storage = full_storage()
    storage.erase(keep=["nodes.conf"])
    storage.files["nodes.conf.reserve"] = File(bytearray(RESERVE_BYTES))
    start(storage).save(state(1), fsync=True)
    assert storage.files["nodes.conf"].data == format_config(state(1))


def test_a_link_to_an_edited_nodes_conf_is_not_extended():
    storage = full_storage()
    storage.free_bytes = None
    storage.files["nodes.conf.1.reserve"] = storage.files["nodes.conf"]
    start(storage)
    assert storage.files["nodes.conf"].data == format_config(state(0))
    assert reserve_sizes(storage) == COMPLETE_RESERVES


def test_failed_saves_do_not_make_one_file_both_reserves():
    storage = full_storage()
    file = start(storage)
    file.save(state(1), fsync=True)
    NodesConf(storage).remove_one_reserve()
    with pytest.raises(OSError, match="No space"):
        file.save(state(2), fsync=True)
    storage.free_bytes = None
    file.save(state(2), fsync=True)
    assert storage.files["nodes.conf.1.reserve"] is not storage.files["nodes.conf.2.reserve"]


def test_a_state_that_outgrows_the_reserves_is_refused_and_the_old_one_stays():
    storage = full_storage()
    file = start(storage)
    file.save(state(1), fsync=True)
    with pytest.raises(OSError, match="No space"):
        file.save(state(2, 1000), fsync=True)
    assert NodesConf(storage).load() == state(1)
    for epoch in range(3, 6):
        file.save(state(epoch), fsync=True)


@pytest.mark.parametrize("error", [Crash(), OSError(errno.EIO, "Input/output error")], ids=["kill", "EIO"])
@pytest.mark.parametrize("first_step", range(CHANGES_PER_SAVE))
def test_a_failed_save_and_a_power_failure_in_the_next_leave_a_complete_file(error, first_step):
    for second_step in range(CHANGES_PER_SAVE):
        storage = full_storage()
        start(storage).save(state(1), fsync=True)
        with suppress(Crash, OSError):
            start(storage, raise_at(first_step, error)).save(state(2), fsync=True)
        with suppress(Crash, OSError):
            start(storage, raise_at(second_step, Crash())).save(state(3), fsync=True)
        storage.lose_power(Random(second_step))
        assert NodesConf(storage).load() in (state(1), state(2), state(3))
