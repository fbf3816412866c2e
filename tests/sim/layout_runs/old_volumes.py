"""Steps that restart a node from an earlier copy of its folder."""

from __future__ import annotations

from copy import deepcopy

from shoal.cluster.settings import Layout
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.layout_runs.scenarios import DURABLE, KEY, LONG_MS, kill, replica_of

MODES = {"durable": {"appendonly": True, **DURABLE}, "aof": {"appendonly": True}, "snapshots": {}}


def start(mode, layout=None, spare=0, **directives):
    layout = layout or Layout(3, 1)
    fleet = Fleet(0, layout.nodes + spare, layout, **MODES[mode], **directives).settle()
    fleet.ask(fleet.owner_of(0), "SET", f"{KEY}expires", 1, "PX", 2000)
    write(fleet, "old")
    return fleet, fleet.owner_of(0), replica_of(fleet, fleet.owner_of(0))


def write(fleet, value):
    assert fleet.ask(fleet.owner_of(0), "SET", KEY, value) == "OK"
    fleet.run(1200)
    for node in fleet.alive:
        fleet.ask(node, "SAVE")


def copy_volume(node):
    """Returns a function that puts the copy back."""
    files = deepcopy(node.storage.files)

    def put_back():
        node.storage.files = files
        node.storage.write_back()

    return put_back


def restart_all(fleet, put_back, *, but=None):
    kill(*fleet.alive)
    put_back()
    for node in fleet.nodes:
        if node is not but:
            fleet.restart(node)


def without_a_free_name():
    fleet, primary, replica = start("aof", Layout(1, 1), replica_kept_copies=1)
    for value in ("first", "second"):
        put_back = copy_volume(primary)
        write(fleet.settle(), value)
        restart_all(fleet, put_back, but=replica)
        fleet.run(LONG_MS)
        write(fleet, "new")
        fleet.restart(replica)
        fleet.run(LONG_MS)
    return fleet, replica


def load_slowly(fleet, node):
    """Like a real node, it answers clients meanwhile. Setting `key_load_delay` to 0 lets it finish."""
    fleet.restart(node, key_load_delay=10**9)
    del node._directives["key_load_delay"]
    fleet.network.listeners[node.address] = node.process.accept
