"""A simulated single shard whose nodes lose their disks."""

from __future__ import annotations

from typing import Any

from shoal.cluster.events import HostnameResolved
from shoal.cluster.membership import hostnames
from tests.sim.nodes.client import Command
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.node import Node

DIRECTIVES = {"cluster_single_shard": True, "cluster_replicas_vote": True, "cluster_databases": 4}


class LosingShard(Cluster):
    """Three voters, of which the last may be a witness. The shard has one key."""

    def __init__(self, seed: int = 1, *, witness: bool = False, **directives: Any) -> None:
        self.login: list[Command] = []
        """What each connection of the test sends first."""
        if password := directives.get("requirepass"):
            self.login = [("AUTH", password)]
        self.directives = {"cluster_node_timeout": 1000, **DIRECTIVES, **directives}
        super().__init__(seed, (1 if witness else 2,), **self.directives)
        self.network.encodes_bus = True
        if witness:
            self.ask(self.start("10.0.1.0", cluster_witness=True), "CLUSTER", "MEET", *self.nodes[0].address)
        self.run_until(self.is_whole, "all nodes vote")
        self.ask(self.primary, "SET", "key", "value")
        self.run(1500)

    @property
    def primary(self) -> Node:
        return self.owner_of(0)

    def ask_all(self, node: Node, commands: Any) -> list[Any]:
        return super().ask_all(node, [*self.login, *commands])[len(self.login) :]

    def start(self, host: str, **changes: Any) -> Node:
        """Start a node with an empty disk."""
        self.nodes.append(Node(self.network, self.rng, host, self.log, **{**self.directives, **changes}))
        self.nodes[-1].start()
        return self.nodes[-1]

    def wipe(self, lost: Node, **changes: Any) -> Node:
        """Put an empty node in the place of `lost`, which keeps its files."""
        if lost.is_alive:
            lost.kill()
        return self.start(lost.host, **{"cluster_witness": lost.server.config.cluster_witness, **changes})

    def is_whole(self) -> bool:
        """Whether the living nodes know only each other, and count as voters and in durable mode."""
        ids = {node.id for node in self.alive}
        holders = {node.id for node in self.alive if not node.view.myself.is_witness}
        for node in self.alive:
            view, marker = node.view, node.server.replication.stream.marker
            if view.nodes.keys() != ids or view.voters.groups != (ids,) or view.replaces:
                return False
            members = [each.ids for each in marker.members] if marker else []
            if node.id in holders and node.server.durable is not None and members != [holders]:
                return False
        return self.is_settled()

    def resolve(self, names: dict[str, str]) -> None:
        """Do one round of the runtime's lookups."""
        for node in self.alive:
            for name in sorted(hostnames.to_resolve(node.view, self.scheduler.now)):
                event, report = HostnameResolved(name, (names[name],)), node.process.runtime.cluster_driver
                node.process.run(lambda event=event, report=report: report.cluster_event(event))

    def logged(self, node: Node, text: str) -> list[str]:
        return [line for line in self.log if line.split()[1] == node.host and text in line]


def key_count(node: Node) -> int:
    return len(node.server.keyspace)
