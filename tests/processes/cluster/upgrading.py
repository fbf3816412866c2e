"""Real clusters of a release, filled with data, and their upgrade by a full stop."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from shoal import __version__
from shoal.cluster.slots import key_slot
from tests.processes.cluster.write_load import connect, writing
from tests.processes.fleet import is_formed, owner_of
from tests.processes.nodes import SHOAL, Node, form_cluster, wait_until
from tests.sim.released import READS, WRITES

FILES = {"snapshot": ("--save", "3600 1"), "aof": ("--appendonly", "yes")}
VALUES = {f"key:{number}": b"%d" % number for number in range(300)}
SLOT = key_slot(b"{b}")
"""That of the keys in `WRITES`."""


@contextmanager
def released_cluster(home: Path, command: tuple[str, ...], *directives: str) -> Iterator[list[Node]]:
    """Run three primaries of a release, and after them in the list a replica of each."""
    directives = ("--cluster-enabled", "yes", *directives)
    nodes = [Node(home / str(number), directives=directives, command=command) for number in range(6)]
    with ExitStack() as stack:
        for node in nodes:
            node.launch()
            stack.callback(node.end)
        for node in nodes:
            node.wait_ready()
        form_cluster(nodes, 3)
        yield nodes


def fill(nodes: Sequence[Node]) -> None:
    """Write keys to every shard and one of each type to `SLOT`, and wait until the replicas have them."""
    with connect(nodes) as client:
        client.mset_nonatomic(VALUES)
    for command in WRITES:
        if command != ("BGREWRITEAOF",):
            _owner(nodes).ask(*command)
    wait_until(lambda: _copies_are_equal(nodes), "the replicas have all keys")


def _owner(nodes: Sequence[Node]) -> Node:
    owner = owner_of(SLOT, nodes, nodes[0])
    assert owner is not None
    return owner


def _copies_are_equal(nodes: Sequence[Node]) -> bool:
    sizes = {node.port: node.ask("DBSIZE") for node in nodes}
    shards = nodes[0].ask("CLUSTER", "SLOTS")
    return all(len({sizes[member[1]] for member in members}) == 1 for _, _, *members in shards)


def assert_has_the_data(nodes: Sequence[Node]) -> None:
    wait_until(lambda: is_formed(nodes) and _copies_are_equal(nodes), "the cluster serves")
    with connect(nodes) as client:
        assert client.mget_nonatomic(list(VALUES)) == list(VALUES.values())
        assert client.set("new", "value")
    for command, reply in READS:
        assert _owner(nodes).ask(*command) == reply


def restart(node: Node, command: tuple[str, ...]) -> None:
    assert node.stop() == 0
    node.command = command
    node.start()


def asks_for_a_full_stop(node: Node) -> bool:
    return "The cluster needs a full stop" in node.ask("INFO", "reasons")


def check_upgrade_of_one_replica(nodes: Sequence[Node]) -> None:
    """Upgrade a replica among nodes that are too old for it. They go on, and it says what is needed."""
    replica = next(node for node in nodes if node.info()["role"] == "slave")
    others = [node for node in nodes if node is not replica]
    with writing(others) as acknowledged:
        restart(replica, SHOAL)
        wait_until(lambda: asks_for_a_full_stop(replica), "the replica meets the others")
        count = len(acknowledged)
        wait_until(lambda: len(acknowledged) > count + 20, "the writes go on")
    assert replica.info()["role"] == "slave"
    with connect(others) as client:
        assert client.mget_nonatomic(acknowledged) == [b"%d" % key for key in acknowledged]


def upgrade_by_a_full_stop(nodes: Sequence[Node]) -> None:
    """Take the steps of the manual: stop the replicas and then the primaries, and start them all."""
    for node in sorted(nodes, key=lambda node: node.info()["role"] == "master"):
        assert node.stop() == 0
    for node in nodes:
        node.command = SHOAL
        node.launch()
    for node in nodes:
        node.wait_ready()
    assert {node.info()["shoal_version"] for node in nodes} == {__version__}


def check_full_stop(nodes: Sequence[Node]) -> None:
    """Fill and upgrade a cluster. It must have its data, also after the failover of a primary."""
    fill(nodes)
    upgrade_by_a_full_stop(nodes)
    assert_has_the_data(nodes)
    assert not any(map(asks_for_a_full_stop, nodes))
    primary = _owner(nodes)
    members = next(each for first, last, *each in primary.ask("CLUSTER", "SLOTS") if first <= SLOT <= last)
    replica = next(node for node in nodes if node.port == members[1][1])
    replica.ask("CLUSTER", "FAILOVER")
    wait_until(lambda: all(owner_of(SLOT, nodes, node) is replica for node in nodes), "the replica leads")
    assert_has_the_data(nodes)
