"""Records what simulated nodes send and store, in a form that does not depend on the order of their keys."""

from __future__ import annotations

import re

from shoal.node.dataset.digest import keyspace_digest
from shoal.node.resp.parser import CommandParser
from shoal.node.resp.writer import encode_command
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.network import Socket
from tests.sim.nodes.node import PLAIN_PORT, PORT
from tests.unit.samples import load

_ABOUT_A_SLOT = re.compile(rb"SYNCSLOTS\r\n\$\d\r\n(RDB|CAPA)\r\n|\*([3-9]|\d\d+)\r\n\$3\r\nDEL\r\n")


class Wiretap:
    """Sees replies, replication streams, migrations and AOFs. The cluster bus has no compiled code."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.names: dict[Socket, str | None] = {}
        """For each sending end. None hides it."""
        self.nodes = list(cluster.nodes)
        """Those whose files are compared."""
        self._sent: dict[str, dict[int, bytes]] = {}
        self._sizes: dict[str, int] = {}
        cluster.network.on_send = self._record

    def _record(self, socket: Socket, item: object) -> None:
        if socket.port not in (PORT, PLAIN_PORT) or socket.stream is None:
            return
        if socket not in self.names:
            self.names[socket] = f"from {socket.host} to {socket.peer.host}, number {len(self.names)}"
        if name := self.names[socket]:
            by_time, now = self._sent.setdefault(name, {}), self._cluster.scheduler.now
            data = item if isinstance(item, bytes) else b"(opens or closes)"
            if socket.peer.stream is not None:
                data = _without_key_order(data)
            by_time[now] = by_time.get(now, b"") + data

    def take(self) -> dict[str, object]:
        """What each connection has carried in each millisecond, and what each AOF has gained."""
        news: dict[str, object] = {**self._sent}
        self._sent = {}
        for node in self.nodes:
            for path, file in node.storage.files.items():
                name = f"{path} of {node}"
                if path.endswith(".aof") and len(file.data) != self._sizes.get(name, 0):
                    news[name] = _without_key_order(bytes(file.data[self._sizes.get(name, 0) :]))
                    self._sizes[name] = len(file.data)
        return news

    def snapshots(self) -> dict[str, object]:
        return {
            f"{path} of {node}": keyspace_digest(load(bytes(file.data)))
            for node in self.nodes
            for path, file in node.storage.files.items()
            if path.endswith(".rdb")
        }


def _without_key_order(data: bytes) -> bytes:
    """For a small slot that moves: digest its snapshot, omit its memory, and sort its deleted keys."""
    if not _ABOUT_A_SLOT.search(data):
        return data
    commands = CommandParser().feed(data)
    for argv in commands:
        if argv[1:3] == [b"SYNCSLOTS", b"RDB"]:
            argv[3] = keyspace_digest(load(argv[3]))
        elif argv[1:4] == [b"SYNCSLOTS", b"CAPA", b"SIZE"]:
            del argv[4]
        elif argv[0] == b"DEL":
            argv[1:] = sorted(argv[1:])
    return b"".join(map(encode_command, commands))
