"""A developer's week with deploy/compose.yaml: random restarts, crashes and changes while clients write.

Each step ends with a whole cluster. Every client must then write again, and the keys, a saved user and a
saved setting must be there. Only the crash or the pause of one node may lose writes: those of that moment.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import ThreadPoolExecutor
from random import Random

import hiredis

from shoal.cli.topology.views import NodeEntry, own_entry, parse_cluster_nodes
from tests.processes.compose.image import DEPLOY
from tests.processes.compose.terminal import Terminal
from tests.processes.compose.trials import UP, connect
from tests.processes.compose.workload import POLL_SECONDS, Workload, running_workload
from tests.processes.nodes import HOST, ask
from tests.support.patience import DEADLINE_SECONDS

RECOVERY_SECONDS = 15
FIRST_NODES = [f"node-{number}" for number in range(6)]
EXTRA_NODES = ["node-6", "node-7"]
WAIT_UNTIL_HEALTHY = "while docker ps | grep -q unhealthy; do sleep 5; done"
"""Docker marks a paused container as unhealthy until its next check, and `up --wait` would fail."""
SAVED_SETTING = ["slowlog-max-len", "77"]


def port_of(node: str) -> int:
    return 7000 + int(node.removeprefix("node-"))


def view_of(node: str) -> list[NodeEntry]:
    return parse_cluster_nodes(ask(port_of(node), "CLUSTER", "NODES"))


def is_serving(nodes: Collection[str]) -> bool:
    """Whether these nodes are up, and agree that they own all slots."""
    ports = set(map(port_of, nodes))
    maps = set()
    for node in nodes:
        if "cluster_state:ok" not in ask(port_of(node), "CLUSTER", "INFO"):
            return False
        maps.add(frozenset((entry.port, entry.ranges) for entry in view_of(node) if entry.ranges))
    return len(maps) == 1 and all(port in ports for port, _ in maps.pop())


def is_replicated(nodes: Collection[str]) -> bool:
    """Whether each primary has a replica with its data, and no node suspects another."""
    for node in nodes:
        info = ask(port_of(node), "INFO", "replication")
        if "master_link_status:up" not in info and "state=online" not in info:
            return False
    return all(entry.is_healthy_peer for node in nodes for entry in view_of(node))


def has_saved_settings(nodes: Collection[str]) -> bool:
    """Fail at once for a wrong reply. Just after a restart, Podman may have no route for a connection."""
    for port in map(port_of, nodes):
        assert ask(port, "AUTH", "app", "secret") == "OK"
        assert ask(port, "CONFIG", "GET", SAVED_SETTING[0]) == SAVED_SETTING
    return True


def wait_for(condition: Callable[[Collection[str]], bool], nodes: Collection[str]) -> float:
    """Poll slowly, and return the time at which the condition was met."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while time.monotonic() < deadline:
        try:
            if condition(nodes):
                return time.monotonic()
        except (OSError, hiredis.ReplyError):
            pass  # a node is starting
        time.sleep(POLL_SECONDS)
    raise AssertionError(f"not {condition.__name__}: {nodes}")


class Week:
    def __init__(self, terminal: Terminal, workload: Workload, seed: int) -> None:
        self._type = terminal.type
        self._workload = workload
        self._random = Random(seed)
        self._limit = RECOVERY_SECONDS if terminal.has_shipped_timeouts else DEADLINE_SECONDS
        self._nodes = FIRST_NODES

    def save_settings(self) -> None:
        for port in map(port_of, self._nodes):
            ask(port, "ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all")
            ask(port, "CONFIG", "SET", *SAVED_SETTING)
            ask(port, "CONFIG", "REWRITE")

    def check(self) -> None:
        wait_for(is_replicated, self._nodes)
        with connect() as client:
            self._workload.check_keys(client)
        wait_for(has_saved_settings, self._nodes)

    def restart_some(self) -> None:
        nodes = self._shuffled()[: self._random.randint(1, 3)]
        self._type(f"docker compose restart {' '.join(nodes)}")
        self._recover()

    def restart_in_any_order(self) -> None:
        """The engine hands out addresses in the order of the starts."""
        for node in self._shuffled():
            self._type(f"docker compose stop {node}")
            time.sleep(self._random.choice((0, 0, 0, 3)))
        for node in self._shuffled():
            time.sleep(self._random.choice((0, 0, 0, 7)))
            self._type(f"docker compose start {node}")
        self._recover()

    def stop_and_start(self) -> None:
        self._type("docker compose stop")
        self._recover("docker compose start")

    def down_and_up(self) -> None:
        self._type("docker compose down")
        self._recover(UP)

    def kill_all(self) -> None:
        self._type("docker compose kill")
        self._recover(UP)

    def kill_one(self) -> None:
        victim, *others = self._shuffled()
        with self._workload.crash():
            self._type(f"docker compose kill {victim}")
        recovered_at = wait_for(is_serving, others)
        if victim != "node-0":  # redis-cli knows no other seed
            self._workload.check_recovery(recovered_at, self._limit)
        self._type(f"shoal why {victim} || true", f"... {HOST}:{port_of(victim)} ...")
        self._type("docker compose exec cluster shoal info || true", f"... {victim}: ... keys in ...")
        self._recover(self._random.choice((UP, f"docker compose start {victim}")))

    def pause_one(self) -> None:
        """A primary that wakes up may accept writes until it hears of its successor."""
        node = self._random.choice(self._nodes)
        with self._workload.crash():
            self._type(f"docker compose pause {node}")
        time.sleep(self._random.choice((2, 10)))
        with self._workload.crash():
            self._unpause(node)
            wait_for(is_serving, self._nodes)
        self._recover()
        self._type(WAIT_UNTIL_HEALTHY)

    def pause_all(self) -> None:
        """A laptop sleeps."""
        self._type(f"docker compose pause cluster {' '.join(self._nodes)}")
        time.sleep(self._random.choice((2, 10)))
        self._unpause("cluster", *self._nodes)
        self._recover()
        self._type(WAIT_UNTIL_HEALTHY)

    def delete_volume(self) -> None:
        victim, *others = self._shuffled()
        lost_id = own_entry(view_of(victim)).id
        self._type(f"docker compose rm --stop --force {victim}")
        self._type(f"docker volume rm shoal_{victim.replace('node', 'data')}")
        self._type(UP)
        if victim in EXTRA_NODES:  # the service `create` does not know these
            wait_for(is_serving, others)
            self._type(f"shoal add-node {HOST}:{port_of(victim)} {HOST}:7000 --replica")
            self._type(f"shoal del-node {HOST}:7000 {lost_id}")
        self._recover()

    def resize(self) -> None:
        if self._nodes == FIRST_NODES:
            self._grow()
        else:
            self._shrink()
        self._recover()

    def _grow(self) -> None:
        self._type("echo COMPOSE_PROFILES=extra > .env")
        self._type(f"{UP} node-6 node-7")
        self._type(f"shoal add-node {HOST}:7006 {HOST}:7000")
        self._type(f"shoal add-node {HOST}:7007 {HOST}:7000 --primary-id node-6")
        self._type("shoal reshard --ranges 12263 --to node-6 --yes")  # the clients write to this slot
        self._type("shoal rebalance --yes")
        self._nodes = FIRST_NODES + EXTRA_NODES

    def _shrink(self) -> None:
        """The volumes may stay, so that the same nodes join again later."""
        for node in self._random.sample(EXTRA_NODES, 2):
            self._type(f"shoal del-node {HOST}:7000 {node} --yes")
        self._nodes = FIRST_NODES
        self._recover()
        self._type("docker compose rm --stop --force node-6 node-7")
        if self._random.random() < 0.5:
            self._type("docker volume rm shoal_data-6 shoal_data-7")
        self._type("rm .env")

    def _unpause(self, *services: str) -> None:
        """Podman 4.3 does not list paused containers, so `docker compose unpause` would do nothing."""
        containers = " ".join(f"shoal-{service}-1" for service in services)
        self._type(f"docker unpause {containers}")

    def _shuffled(self) -> list[str]:
        return self._random.sample(self._nodes, len(self._nodes))

    def _recover(self, command: str = "") -> None:
        """Time the clients from the moment when the cluster serves, which may be before `command` ends."""
        with ThreadPoolExecutor() as pool:
            recovered_at = pool.submit(wait_for, is_serving, self._nodes)
            if command:
                self._type(command)
        self._workload.check_recovery(recovered_at.result(), self._limit)


STEPS: dict[str, Callable[[Week], None]] = {
    step.__name__: step
    for step in (
        Week.restart_some,
        Week.restart_in_any_order,
        Week.stop_and_start,
        Week.down_and_up,
        Week.kill_all,
        Week.kill_one,
        Week.pause_one,
        Week.pause_all,
        Week.delete_volume,
        Week.resize,
    )
}


def draw_steps(seed: int, kinds: Sequence[str], count: int) -> list[str]:
    """Draw steps in random order, each kind about equally often."""
    rounds = -(-count // len(kinds))
    return Random(seed).sample([*kinds] * rounds, count)


def run_week(terminal: Terminal, seed: int, steps: Sequence[str]) -> str:
    """Take the steps on a new cluster, and return the clients' figures."""
    terminal.use_compose_file(DEPLOY / "compose.yaml")
    terminal.type(f"export SHOAL_TARGET={HOST}:7000,{HOST}:7001")
    terminal.type(UP)
    with running_workload(terminal.folder) as workload:
        week = Week(terminal, workload, seed)
        week.save_settings()
        workload.wait_for_writes(time.monotonic(), DEADLINE_SECONDS)
        for number, step in enumerate(steps, 1):
            print(f"# Step {number} at {time.strftime('%X')} ({time.monotonic():.1f}): {step}", flush=True)
            STEPS[step](week)
            week.check()
    return f"{len(steps)} steps, {workload}"
