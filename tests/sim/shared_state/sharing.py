"""A cluster whose nodes share their state, and ways to look at that state."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import hiredis

from tests.sim.nodes.client import Command
from tests.sim.nodes.cluster import PATIENCE_MS, Cluster, tag_of
from tests.sim.nodes.node import Node

FILE = "nodes.conf.shared"
APP = ("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all")


def library(name: str, result: object = 1, function: str = "") -> str:
    """Its one function has the library's name by default."""
    fields = f"function_name='{function or name}', callback=function() return {result} end"
    return f"#!lua name={name}\nredis.register_function{{{fields}, flags={{'no-writes'}}}}"


def users_of(node: Node) -> set[str]:
    return {name.decode() for name in node.server.acl.users} - {"default"}


def libraries_of(node: Node) -> dict[str, str]:
    return {
        name.decode(): each.code.decode() for name, each in node.server.scripts.functions.libraries.items()
    }


def are_equal(nodes: Sequence[Node]) -> bool:
    """Whether they have the same entries, and the same users and libraries in force."""
    states = [
        (node.server.shared_state.store.table.digest, node.server.acl.lines, libraries_of(node))
        for node in nodes
    ]
    return all(state == states[0] for state in states)


def key_of(node: Node) -> str:
    """A key of the node's shard."""
    return tag_of(node.view.myself.shard_primary.slot_bits.bit_length() - 1)


class Sharing(Cluster):
    def __init__(self, seed: int = 0, replicas: Sequence[int] = (0, 0, 0), **directives: Any) -> None:
        self.login: list[Command] = []
        """Each connection begins with these commands."""
        if password := directives.get("requirepass"):
            self.login = [("AUTH", password)]
        super().__init__(seed, replicas, **{"cluster_shared_state": True, **directives})
        self.run_until(self.has_caught_up, "all nodes catch up")

    def ask_all(self, node: Node, commands: Sequence[Command]) -> list[Any]:
        return super().ask_all(node, [*self.login, *commands])[len(self.login) :]

    def ask_at_once(self, requests: Sequence[tuple[Node, Command]]) -> list[Any]:
        clients = [self.connect(node) for node, _ in requests]
        for client, (_, command) in zip(clients, requests, strict=True):
            client.send(command)
        self.run_until(lambda: all(client.replies for client in clients), "all reply", every_ms=1)
        return [client.replies[0] for client in clients]

    def refusal(self, node: Node, *command: str | int | bytes) -> str:
        (reply,) = self.ask_all(node, [command])
        assert isinstance(reply, hiredis.ReplyError), reply
        return str(reply)

    def isolate(self, *nodes: Node, port: int | None = None) -> None:
        others = [node.host for node in self.nodes if node not in nodes]
        self.network.cut([node.host for node in nodes], others, port)

    def join(self, node: Node) -> None:
        self.ask(node, "CLUSTER", "MEET", *next(each for each in self.alive if each is not node).address)
        self.run_until(lambda: all(node.id in each.view.nodes for each in self.alive), f"all know {node}")
        self.run_until(lambda: len(node.view.nodes) >= len(self.alive), f"{node} knows all")

    def has_caught_up(self) -> bool:
        states = [node.server.shared_state for node in self.alive]
        return all(state.has_caught_up for state in states if state.is_on)

    def is_equal(self) -> bool:
        return are_equal(self.alive)

    def converge(self) -> None:
        """A replica waits for `repl-timeout` if its primary has lost power in the middle of a handshake."""
        self.run_until(
            lambda: self.is_settled() and self.has_caught_up() and self.is_equal(),
            "all nodes are equal",
            patience_ms=PATIENCE_MS + 1000 * self.nodes[0].server.config.repl_timeout,
        )


LOAD = ("FUNCTION", "LOAD", library("lib"))


def has_all(node: Node) -> bool:
    return users_of(node) == {"app"} and set(libraries_of(node)) == {"lib"}
