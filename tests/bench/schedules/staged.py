"""Staged stops and crashes in which Shoal, Redis and Valkey differ.

Each schedule gets a fresh cluster of three primaries with a replica each, and writes 100 keys to the first
shard. It may leave nodes stopped or paused. The table says whether the shard accepts a write without them,
and how many of the acknowledged keys are missing once all nodes are back.
"""

from __future__ import annotations

import os
import signal
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

import hiredis

from shoal.node.resp.writer import encode_command
from tests.bench.servers import PROGRAMS
from tests.processes.cluster_load import Connection
from tests.processes.mixed_cluster import follows, is_healthy
from tests.processes.nodes import Node, running_cluster, wait_for_replica, wait_until
from tests.support.patience import attempts
from tests.support.ports import HOST

NODE_TIMEOUT_SECONDS = 5
DOWN_AFTER_SECONDS = 3 * NODE_TIMEOUT_SECONDS
"""A failover takes less than two node timeouts."""
GAP_SECONDS = 1
"""Far more than a fast failover takes, and far less than the node timeout."""
KEYS = [f"{{b}}:{number}" for number in range(100)]
"""Their slot, 3300, belongs to the first shard."""
PROBE = encode_command((b"SET", b"{b}:probe", b"x"))
MORE_THAN_SOCKETS_HOLD = 16 * 2**20
SNAPSHOTS = ("--save", "3600 1")
NO_FILES = ("--save", "")


class Cluster:
    """The steps of a schedule. `primary` and `replica` are the first shard's nodes, by their first roles."""

    def __init__(self, nodes: list[Node]) -> None:
        self.nodes = nodes
        self.primary = nodes[0]
        self.replica = nodes[3]
        self._paused: list[Node] = []

    def write(self) -> None:
        for key in KEYS:
            assert self.primary.ask("SET", key, "x") == "OK"

    def write_and_replicate(self) -> None:
        self.write()
        wait_for_replica(self.primary.port)

    def pause(self, *nodes: Node) -> None:
        for node in nodes:
            os.kill(node.pid, signal.SIGSTOP)
            os.waitpid(node.pid, os.WUNTRACED)
            self._paused.append(node)

    def resume(self) -> None:
        while self._paused:
            os.kill(self._paused.pop().pid, signal.SIGCONT)

    def break_replication(self) -> None:
        """Close the link of the paused replica, whose socket would otherwise keep the writes for it."""
        assert self.primary.ask("CLIENT", "KILL", "TYPE", "replica") == 1

    def crash_and_restart(self) -> None:
        """Kill the primary, let paused nodes run on, and bring it back within the node timeout."""
        self.primary.kill()
        killed = time.monotonic()
        self.resume()
        time.sleep(GAP_SECONDS)
        self.primary.start()
        assert time.monotonic() - killed < NODE_TIMEOUT_SECONDS, "the machine is too busy for this schedule"

    def serves(self) -> bool:
        """Whether one of the shard's running nodes accepts a write in time."""
        shard = (self.primary, self.replica)
        running = [node for node in shard if node.process is not None and node not in self._paused]
        return any(any(map(accepts_write, running)) for _ in attempts(DOWN_AFTER_SECONDS))

    def recover(self) -> Node:
        """Bring all nodes back, and return the shard's primary once the other node follows it."""
        self.resume()
        start([node for node in self.nodes if node.process is None])
        wait_until(lambda: all(map(is_healthy, self.nodes)) and self._leader(), "the cluster recovers")
        leader = self._leader()
        assert leader is not None
        return leader

    def _leader(self) -> Node | None:
        for leader, follower in ((self.primary, self.replica), (self.replica, self.primary)):
            if accepts_write(leader) and follows(follower, leader):
                return leader
        return None


def start(nodes: Sequence[Node]) -> None:
    for node in nodes:
        node.launch()
    for node in nodes:
        node.wait_ready()


def accepts_write(node: Node) -> bool:
    with suppress(TimeoutError), closing(Connection((HOST, node.port), timeout=1)) as connection:
        connection.send(PROBE)
        return not isinstance(connection.receive(), hiredis.ReplyError)
    return False


# The schedules


def crash_and_quick_restart(cluster: Cluster) -> None:
    """The primary crashes, and soon restarts from its last snapshot. Only its replica has the writes."""
    cluster.primary.ask("SAVE")
    cluster.write_and_replicate()
    cluster.crash_and_restart()


def only_the_replica_returns(cluster: Cluster) -> None:
    """An idle shard stops cleanly, the replica first. Only the replica starts again."""
    cluster.write_and_replicate()
    cluster.replica.stop()
    cluster.primary.stop()
    cluster.replica.start()


def stop_ahead_of_the_replica(cluster: Cluster) -> None:
    """The primary stops cleanly with writes that its replica has missed."""
    cluster.pause(cluster.replica)
    cluster.break_replication()
    cluster.write()
    cluster.primary.stop()
    cluster.resume()


def empty_restart_beside_a_hung_replica(cluster: Cluster) -> None:
    """A primary without data files crashes and restarts while its replica hangs."""
    cluster.write_and_replicate()
    cluster.pause(cluster.replica)
    cluster.primary.kill()
    cluster.primary.start()


def only_the_primaries_return(cluster: Cluster) -> None:
    """A cluster stops cleanly under writes, the primaries first and a second apart. Only they start again."""
    cluster.write_and_replicate()
    primaries, replicas = cluster.nodes[:3], cluster.nodes[3:]
    for node in primaries:
        node.stop()
        time.sleep(GAP_SECONDS)
        accepts_write(cluster.replica)  # only if the stop has caused a failover
    for node in replicas:
        node.stop()
    start(primaries)


def snapshot_that_nobody_hears_of(cluster: Cluster) -> None:
    """A primary that is briefly cut off takes writes, saves a snapshot, crashes and soon restarts."""
    cluster.pause(*cluster.nodes[1:])
    cluster.break_replication()
    cluster.primary.ask("PUBLISH", "filler", bytes(MORE_THAN_SOCKETS_HOLD))  # blocks its links on the bus
    cluster.write()
    cluster.primary.ask("SAVE")
    cluster.crash_and_restart()


def crash_after_a_full_sync(cluster: Cluster) -> None:
    """Without persistence, a replica gets a full sync and is promoted. Then both nodes crash and restart."""
    primary, replica = cluster.primary, cluster.replica
    cluster.write_and_replicate()
    replica.kill()
    (replica.directory / "dump.rdb").unlink(missing_ok=True)  # it would allow a partial sync
    cluster.recover()
    replica.ask("CLUSTER", "FAILOVER")
    wait_until(partial(follows, primary, replica), "the roles are swapped")
    primary.kill()  # the new replica goes first, so that it cannot take over
    replica.kill()
    start([primary, replica])


class Schedule(NamedTuple):
    steps: Callable[[Cluster], None]
    persistence: tuple[str, ...]


SCHEDULES = {
    "quick-restart": Schedule(crash_and_quick_restart, SNAPSHOTS),
    "replica-returns": Schedule(only_the_replica_returns, SNAPSHOTS),
    "lagging-replica": Schedule(stop_ahead_of_the_replica, SNAPSHOTS),
    "hung-replica": Schedule(empty_restart_beside_a_hung_replica, NO_FILES),
    "primaries-return": Schedule(only_the_primaries_return, SNAPSHOTS),
    "unheard-snapshot": Schedule(snapshot_that_nobody_hears_of, SNAPSHOTS),
    "full-sync": Schedule(crash_after_a_full_sync, NO_FILES),
}


def run(schedule: Schedule, server: str) -> str:
    """Run a schedule on one kind of server, and return its cell of the table."""
    directives = ("--cluster-node-timeout", str(1000 * NODE_TIMEOUT_SECONDS), *schedule.persistence)
    with (
        tempfile.TemporaryDirectory() as folder,
        running_cluster(Path(folder), 3, 1, *directives, command=PROGRAMS[server].command) as nodes,
    ):
        cluster = Cluster(nodes)
        schedule.steps(cluster)
        state = "serves" if cluster.serves() else "down"
        lost = len(KEYS) - cluster.recover().ask("EXISTS", *KEYS)
    return f"{state}, {lost} lost"


def print_table(names: Sequence[str], servers: Sequence[str], repeats: int) -> bool:
    """Run these schedules. Returns whether the runs of each have agreed on every server."""
    titles = [PROGRAMS[server].title for server in servers]
    print(f"| Schedule | {' | '.join(titles)} |\n|---|{'---|' * len(titles)}")
    is_repeatable = True
    with ThreadPoolExecutor(len(servers)) as pool:
        for name in names:
            run_on = partial(run, SCHEDULES[name])
            runs = [list(pool.map(run_on, servers)) for _ in range(repeats)]
            outcomes = [sorted(set(cells)) for cells in zip(*runs, strict=True)]
            is_repeatable &= all(len(seen) == 1 for seen in outcomes)
            print(f"| {name} | {' | '.join(' or '.join(seen) for seen in outcomes)} |", flush=True)
    return is_repeatable
