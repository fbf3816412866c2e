"""The connections on which the plain port of one node reaches the owner of a whole database."""

from __future__ import annotations

from typing import Any

import hiredis

from shoal.node.server.clients.handing_back import FENCE, HANDED_BACK
from tests.sim.nodes.client import Client
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.node import Node

WHOLE = {"cluster_whole_databases": True, "cluster_databases": 4}


class HandedBack(hiredis.ReplyError):
    """The error of a command that has not run."""


class Link(Client):
    """Commands behind one that is handed back get no reply. No value may begin a line with `?`."""

    def __init__(self, cluster: Cluster, node: Node, database: int) -> None:
        super().__init__(cluster.network, node.address)
        self._cluster, self._is_new = cluster, True
        super().send(("PLAIN-LINK", node.id, database, 2, "TOUCH", "app", "~*", "&*", "+@all"))

    def ask(self, *command: str | int | bytes) -> Any:
        """Returns an error too."""
        results: list[list[Any]] = []
        self.exchange([command], results.append)
        self._cluster.run_until(lambda: results, f"a link replies to {command}", every_ms=1)
        return results[0][0]

    def ask_each(self, lines: str) -> list[Any]:
        return [self.ask(*line.split()) for line in lines.split(";")]

    def _received(self, data: bytes) -> None:
        self._reader.feed((b"\n" + data).replace(b"\n" + HANDED_BACK, b"\n-" + HANDED_BACK)[1:])
        while (reply := self._reader.gets()) is not False:
            if isinstance(reply, hiredis.ReplyError) and str(reply).startswith(HANDED_BACK.decode()):
                reply = HandedBack(str(reply).partition(" ")[2])
                super().send((FENCE,))
            if not self._is_new:
                self.replies.append(reply)
            elif isinstance(reply, hiredis.ReplyError):  # what follows would run in database 0
                self.socket.close()
                break
            self._is_new = False
        self.on_event()
