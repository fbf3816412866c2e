"""`shoal restart --all` with a command, which here restarts a simulated node."""

from __future__ import annotations

from collections.abc import Callable

import pytest
import trio

from shoal.cli.errors import CliError
from shoal.cli.rolling import restarters
from shoal.cli.tasks import until
from shoal.cluster.settings import Layout
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.node import Node
from tests.sim.nodes.tool import run_tool
from tests.sim.tool.reruns import Invocation, address, check_converges, end_state

ROLL = ("--all", "--command", "true")
KEY = tag_of(0)
KINDS = {
    "cache": lambda: Cluster(0, (1, 1, 1)),
    "durable": lambda: Cluster(0, (2,), cluster_durable_replicas=1, appendonly=True),
    "single shard": lambda: Cluster(0, (2,), cluster_single_shard=True, cluster_replicas_vote=True),
    "layout": lambda: Fleet(0, 3, Layout(1, 2)).settle(),
}


class Machines:
    """Stands for the user's command. `before` and `between` may raise CliError, as if that had failed."""

    def __init__(self) -> None:
        self.cluster: Cluster
        self.restarted: list[Node] = []
        self.before: Callable[[Node], object] = lambda node: None
        self.between: Callable[[Node], object] = lambda node: None

    def of(self, cluster: Cluster) -> Cluster:
        self.cluster = cluster
        self.restarted = []
        return cluster

    async def run(self, command: list[str]) -> None:
        (node,) = (each for each in self.cluster.nodes if address(each) == command[-1])
        self.before(node)
        if node.is_alive:
            assert not (node.view.myself.slot_bits and node.view.myself.replicas), "it has not handed over"
            node.terminate()
        await until(lambda: not node.is_alive)
        self.between(node)
        await trio.sleep(0.1)
        node.start()
        self.restarted.append(node)


@pytest.fixture
def machines(monkeypatch) -> Machines:
    machines = Machines()
    monkeypatch.setattr(restarters, "_run", machines.run)
    return machines


def roles(cluster: Cluster) -> dict[str, str]:
    return {node.id: node.view.myself.shard_primary.id for node in cluster.nodes}


def fail_at(victim: Node) -> Callable[[Node], None]:
    def hook(node: Node) -> None:
        if node is victim:
            raise CliError("it ended with status 1")

    return hook


def keep_writing(cluster: Cluster) -> list[object]:
    """Send INCR to the owner of `KEY` every 20 ms. Returns the replies."""
    replies: list[object] = []

    def write() -> None:
        owners = [node for node in cluster.alive if node.view.slot_owner[0] is node.view.myself]
        client = cluster.connect(owners[0])
        client.exchange([("INCR", KEY)], lambda answers: (replies.extend(answers), client.socket.close()))
        cluster.scheduler.after(20, write)

    write()
    return replies


@pytest.mark.parametrize("kind", KINDS)
def test_replicas_restart_first_and_all_writes_and_roles_stay(kind, machines):
    cluster = machines.of(KINDS[kind]())
    before = roles(cluster)
    replies = keep_writing(cluster)
    status, report = run_tool(cluster, "restart", *ROLL)
    assert (status, report["warnings"], roles(cluster)) == (0, [], before)
    assert report["order"] == list(map(address, machines.restarted))
    was_primary = [before[node.id] == node.id for node in machines.restarted]
    assert was_primary == sorted(was_primary) and len(was_primary) == len(cluster.nodes)
    counted = [reply for reply in replies if not str(reply).startswith("MOVED")]
    assert len(counted) > 20 and sorted(counted) == list(range(1, len(counted) + 1))


@pytest.mark.parametrize("stage", ["before", "between"])
def test_a_failure_stops_it_and_a_second_run_restarts_the_rest_and_restores_the_roles(stage, machines):
    cluster = machines.of(Cluster(0, (1, 1)))
    (first, first_replica), (second, second_replica) = cluster.shards
    before = roles(cluster)
    setattr(machines, stage, fail_at(first))
    with pytest.raises(CliError, match="status 1"):
        run_tool(cluster, "restart", *ROLL)
    assert machines.restarted == [first_replica, second_replica] and cluster.owner_of(0) is first_replica
    setattr(machines, stage, lambda node: None)
    owners = {}
    machines.before = lambda node: owners.update({node: cluster.owner_of(0)})
    assert run_tool(cluster, "restart", *ROLL)[0] == 0
    assert owners[second] is first, "only one role is away at a time"
    assert machines.restarted[2:] == [first, second] and roles(cluster) == before
    assert len(run_tool(cluster, "restart", *ROLL, "--dry-run")[1]["order"]) == 4, "that is a new request"


def test_another_command_restarts_all_nodes_again_and_still_restores_the_roles(machines):
    cluster = machines.of(Cluster(0, (1,)))
    primary, replica = cluster.nodes
    machines.before = fail_at(primary)
    with pytest.raises(CliError):
        run_tool(cluster, "restart", *ROLL)
    machines.before = lambda node: None
    assert run_tool(cluster, "restart", "--all", "--command", "true again")[0] == 0
    assert (machines.restarted, cluster.owner_of(0)) == ([replica, primary, replica], primary)


def test_a_killed_run_converges_and_restarts_each_node_once(machines):
    def prepare() -> Invocation:
        cluster = machines.of(Cluster(0, (1, 0), appendonly=True))
        cluster.ask(cluster.nodes[0], "SET", KEY, "kept")
        return Invocation(cluster, "restart", ROLL)

    def describe(cluster: Cluster) -> object:
        return end_state(cluster), sorted(map(str, machines.restarted))

    check_converges(prepare, pauses_ms=(0, 200), describe=describe)


def test_a_failover_and_a_replica_migration_on_the_way_are_undone(machines):
    cluster = machines.of(Cluster(0, (2, 1)))
    (_, first_replica, wanderer), (second, _) = cluster.shards
    before = roles(cluster)

    def disturb(node: Node) -> None:
        if node is second:
            cluster.ask(wanderer, "CLUSTER", "REPLICATE", second.view.myself.shard_primary.id)
            cluster.ask(first_replica, "CLUSTER", "FAILOVER")

    machines.before = disturb
    assert (run_tool(cluster, "restart", *ROLL)[0], roles(cluster)) == (0, before)


@pytest.mark.parametrize(
    ("directives", "is_refused"),
    [
        ({}, True),
        ({"save": ((3600, 1),), "shutdown_on_sigterm": ("nosave",)}, True),
        ({"save": ((3600, 1),)}, False),
        ({"shutdown_on_sigterm": ("save",)}, False),
        ({"appendonly": True}, False),
    ],
)
def test_a_primary_without_a_replica_needs_files(directives, is_refused, machines):
    cluster = machines.of(Cluster(0, (0, 1), **directives))
    alone = cluster.nodes[0]
    cluster.ask(alone, "SET", KEY, "kept")
    if is_refused:
        with pytest.raises(CliError, match=f"{address(alone)} would lose its keys") as refusal:
            run_tool(cluster, "restart", *ROLL)
        assert not machines.restarted and "shoal add-node" in refusal.value.details[-1]
    else:
        status, report = run_tool(cluster, "restart", *ROLL)
        assert (status, len(machines.restarted)) == (0, 3) and "is an outage" in report["warnings"][0]
    assert cluster.ask(alone, "GET", KEY) == "kept"


def test_a_replica_that_may_not_take_over_protects_no_keys_and_force_gives_them_up(machines):
    cluster = machines.of(Cluster(0, (1,), cluster_replica_no_failover=True))
    with pytest.raises(CliError, match="would lose its keys"):
        run_tool(cluster, "restart", *ROLL)
    assert run_tool(cluster, "restart", *ROLL, "--dry-run", "--force")[1]["accepted_losses"]
    assert not machines.restarted


def test_force_restarts_a_cache_without_replicas(machines):
    cluster = machines.of(Cluster(0, (0,)))
    cluster.ask(cluster.nodes[0], "SET", KEY, "lost")
    assert run_tool(cluster, "restart", *ROLL, "--force")[0] == 0


def test_it_stops_at_the_first_primary_that_comes_back_without_its_keys(machines):
    cluster = machines.of(Cluster(0, (0, 0), save=((3600, 1),)))
    cluster.ask(cluster.nodes[0], "SET", KEY, "lost")
    machines.before = Node.kill
    with pytest.raises(CliError, match="had 1 key without a TTL, and has come back with 0"):
        run_tool(cluster, "restart", *ROLL)
    assert machines.restarted == cluster.nodes[:1]


@pytest.mark.parametrize("fault", ["dead replica", "open slot"])
def test_a_sick_cluster_is_refused(fault, machines):
    cluster = machines.of(Cluster(0, (1, 1)))
    if fault == "dead replica":
        cluster.nodes[-1].kill()
    else:
        cluster.ask(cluster.nodes[0], "CLUSTER", "SETSLOT", 0, "MIGRATING", cluster.nodes[2].id)
    with pytest.raises(CliError, match=r"not healthy .* (does not answer|slot 0 is open)"):
        run_tool(cluster, "restart", *ROLL, "--seconds", 1)
    assert not machines.restarted


def test_a_command_that_restarts_no_node_or_another_one_stops_it(machines, monkeypatch):
    cluster = machines.of(Cluster(0, (2,)))

    async def do_nothing(command: list[str]) -> None:
        pass

    monkeypatch.setattr(restarters, "_run", do_nothing)
    with pytest.raises(CliError, match=f"{address(cluster.nodes[1])} has not restarted"):
        run_tool(cluster, "restart", *ROLL, "--seconds", 1)
    monkeypatch.setattr(restarters, "_run", lambda command: machines.run([address(cluster.nodes[2])]))
    with pytest.raises(CliError, match=f"{address(cluster.nodes[2])} has restarted during the turn"):
        run_tool(cluster, "restart", *ROLL)


def test_a_primary_that_has_disconnected_its_clients_still_redirects_them_for_a_second(machines):
    cluster = machines.of(KINDS["single shard"]())
    primary = cluster.owner_of(0)
    cluster.connect(primary).send(("SET", KEY, "1"))
    last_owned_ms = [0]
    primary.after_turn = lambda node: (
        node.view.myself.slot_bits and last_owned_ms.append(cluster.scheduler.now)
    )
    redirected_ms = []
    machines.before = lambda node: redirected_ms.append(cluster.scheduler.now - last_owned_ms[-1])
    assert run_tool(cluster, "restart", *ROLL)[0] == 0
    assert redirected_ms[-1] >= 1000
