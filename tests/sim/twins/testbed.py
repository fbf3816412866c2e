"""The simulator's nodes as the testbed of a schedule."""

from __future__ import annotations

import errno
from typing import Any

from shoal.node.server.config.config import DIRECTIVES, Config
from tests.sim.nodes.client import Client
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.node import Node
from tests.sim.nodes.storage import Storage


class Simulation:
    """A `Testbed`. `directives` are added to those of the schedule."""

    def __init__(self, seed: int, **directives: Any) -> None:
        self.cluster = Cluster(seed, ())
        self._directives = directives

    @property
    def now_ms(self) -> int:
        return self.cluster.scheduler.now

    def add_host(self, name: str, directives: dict[str, str]) -> _Host:
        cluster = self.cluster
        values = _parse(directives) | self._directives
        node = Node(
            cluster.network, cluster.rng, f"10.0.{ord(name[0]) - ord('a')}.{name[1:]}", cluster.log, **values
        )
        cluster.nodes.append(node)
        self.log(f"{name} is {node}")
        return _Host(node)

    def run_until(self, end_ms: int) -> None:
        self.cluster.scheduler.run_until(end_ms)

    def log(self, text: str) -> None:
        self.cluster.log.append(f"{self.now_ms} == {text}")


def _parse(directives: dict[str, str]) -> dict[str, Any]:
    config = Config()
    for name, text in directives.items():
        config.read(name, text.split(" "))
    return {DIRECTIVES[name].attribute: config.value(DIRECTIVES[name]) for name in directives}


class _Host:
    def __init__(self, node: Node) -> None:
        self._node = node
        self.address = node.address
        self.start, self.terminate, self.kill = node.start, node.terminate, node.kill

    @property
    def is_alive(self) -> bool:
        return self._node.is_alive

    def connect(self) -> Client:
        return Client(self._node.network, self.address)

    def fail_disk(self) -> None:
        self._node.storage.error = errno.EFBIG

    def heal_disk(self) -> None:
        self._node.storage.error = None

    def copy_folder(self) -> Storage:
        return self._node.storage.copy()

    def replace_folder(self, copy: Storage) -> None:
        self._node.storage.files = copy.files
        self._node.storage.write_back()
