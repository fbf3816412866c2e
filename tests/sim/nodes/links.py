"""The connections on which the plain port of one node reaches the owner of a whole database."""

from __future__ import annotations

from typing import Any

import hiredis

from shoal.node.server.clients.nacks import FENCE, NACK
from tests.sim.nodes.client import Client, Command
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.node import Node

WHOLE = {"cluster_whole_databases": True, "cluster_databases": 5}


def opening(node: Node, database: int) -> tuple[str | int, ...]:
    return "PLAIN-LINK", node.id, database, 2, "TOUCH", "app", "~*", "&*", "+@all"


class HandedBack(hiredis.ReplyError):
    """The error of a command that has not run."""


class Link(Client):
    """The commands behind one that is handed back get its error too. No value may begin a line with `?`."""

    def __init__(self, cluster: Cluster, node: Node, database: int) -> None:
        super().__init__(cluster.network, node.address)
        self._cluster, self._is_new, self._unanswered = cluster, True, 0
        super().send(opening(node, database))

    def send(self, *commands: Command) -> None:
        self._unanswered += len(commands)
        super().send(*commands)

    def ask(self, *command: str | int | bytes) -> Any:
        """Returns an error too."""
        results: list[list[Any]] = []
        self.exchange([command], results.append)
        self._cluster.run_until(lambda: results, f"a link replies to {command}", every_ms=1)
        return results[0][0]

    def ask_each(self, lines: str) -> list[Any]:
        return [self.ask(*line.split()) for line in lines.split(";")]

    def _received(self, data: bytes) -> None:
        self._reader.feed((b"\n" + data).replace(b"\n" + NACK, b"\n-" + NACK)[1:])
        while (reply := self._reader.gets()) is not False:
            is_error = isinstance(reply, hiredis.ReplyError)
            if self._is_new and is_error:  # a node that is loading; it refuses what follows too
                self.socket.close()
                break
            if self._is_new:
                self._is_new = False
            elif is_error and str(reply).startswith(NACK.decode()):
                self.replies += [HandedBack(str(reply).partition(" ")[2])] * max(self._unanswered, 1)
                self._unanswered = 0
                super().send((FENCE,))
            else:
                self.replies.append(reply)
                self._unanswered = max(self._unanswered - 1, 0)
        self.on_event()
