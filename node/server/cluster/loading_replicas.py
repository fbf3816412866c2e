"""A primary that has started from its files does not serve while its replicas load theirs.

How it arises: a whole shard restarts, and the primary has an old volume. That is often the smallest one.
Why it matters: a replica shows how recent its data is only after loading. And a primary lets a replica with
newer data take over only until its own first write.
The rule: a loading node is not on the bus, so the primary sends PING to its client port. Each LOADING starts
the primary's delay again.
Why it ends: the replica finishes, stops answering or exits. One that fails after a LOADING is not asked
again, because it may never get through its files.
"""

from __future__ import annotations

from shoal.cluster.state.node import Node
from shoal.node.replication.stream import PING
from shoal.node.server.cluster.peer_links import PeerLink, PeerLinks


class LoadingReplicas:
    """Polls the client ports of replicas, to find those that are still loading their files."""

    def __init__(self, links: PeerLinks) -> None:
        self._links = links
        self._open: dict[Node, tuple[str, PeerLink]] = {}
        """Each link with its address. A replica that has moved may be found by its name."""
        self._seen_loading: set[Node] = set()

    @property
    def awaited(self) -> list[Node]:
        """The replicas that have replied LOADING and are still polled."""
        return [node for node in self._open if node in self._seen_loading]

    def ask(self, replicas: list[Node]) -> bool:
        """PING these replicas. Return whether any has replied LOADING since the previous tick."""
        is_loading = False
        for node, (ip, link) in list(self._open.items()):
            if link.error or node not in replicas or node.ip != ip:
                self._links.close(link)
                del self._open[node]
            elif link.input and str(link.input.pop()).startswith("LOADING"):
                is_loading = True
                self._seen_loading.add(node)
                link.send(PING)
        for node in replicas:
            if node.ip and node not in self._open and node not in self._seen_loading:
                link = self._links.connect(node)
                link.send(PING)
                self._open[node] = node.ip, link
        return is_loading
