"""A node that starts from a copy of a member's files, as in staging."""

from __future__ import annotations

import re
from collections import defaultdict
from copy import deepcopy
from typing import Any

from tests.sim.checkers import Violation
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.network import Socket
from tests.sim.nodes.node import PORT, Node

OTHER_SECRET = "the-secret-of-staging"
_EXCHANGE = re.compile(rb"AUTH|REPLCONF|SHARED-SYNC|SYNCSLOTS|PLAIN-LINK|SHARD-SCOPE")


def copy_of(cluster: Cluster, node: Node, host: str, **directives: Any) -> Node:
    """It is not among the cluster's nodes, and has yet to start."""
    directives = {**node._directives, "cluster_secret": (OTHER_SECRET,), **directives}
    clone = Node(cluster.network, cluster.rng, host, cluster.log, **directives)
    clone.name, clone.storage.files = f"clone of {node.name}", deepcopy(node.storage.files)
    return clone


class WatchedClone:
    """No link between it and a member may get beyond the proof, whichever of them has opened it."""

    def __init__(self, cluster: Cluster, original: Node, host: str) -> None:
        self._cluster, self.node = cluster, copy_of(cluster, original, host)
        self._sent: defaultdict[Socket, bytes] = defaultdict(bytes)
        self._next_listener, cluster.network.on_send = cluster.network.on_send, self._listen
        self.node.start()

    def _listen(self, socket: Socket, item: object) -> None:
        self._next_listener(socket, item)
        is_between_nodes = socket.port == PORT and socket.stream and socket.peer.stream
        is_ours = (socket.host == self.node.host) != (socket.peer.host == self.node.host)
        # A member may still write to the former holder of the address.
        if is_between_nodes and is_ours and socket.peer.is_open and isinstance(item, bytes):
            self._sent[socket] += item

    def remove(self) -> None:
        self._cluster.network.on_send = self._next_listener
        if self.node.is_alive:
            self.node.kill()
        for socket, data in self._sent.items():
            if found := _EXCHANGE.search(data):
                route = f"{socket.host} has sent {found[0].decode()} to {socket.peer.host}"
                raise Violation(f"the {self.node} counts as a member: {route}")
            if b"LINK-PROOF" in data:
                direction = "from" if socket.host == self.node.host else "to"
                self._cluster.counts[f"refused links {direction} a clone"] += 1
