"""Picks the reference server for a command: Redis 8.8, or Valkey for the commands that only it has."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from shoal.node.commands.spec import CommandSpec
from tests.differential.executor import RealServer

NEWEST = (8, 8)
"""The newest reference version of Redis. Newer options have their own tests."""


def is_newer(since: str | None) -> bool:
    """Whether this version is newer than every reference server."""
    return since is not None and tuple(map(int, since.split(".")[:2])) > NEWEST


@dataclass(frozen=True)
class Generations:
    """Real servers by name, in order of preference."""

    servers: dict[str, RealServer]

    def first_with(self, specs: Iterable[CommandSpec]) -> dict[str, str]:
        """Map command names to server names. Commands that no server has are left out."""
        wanted = list(specs)
        found: dict[str, str] = {}
        for name, server in self.servers.items():
            infos = server.run("COMMAND", "INFO", *(spec.full_name for spec in wanted)).value
            assert isinstance(infos, list)
            for spec, info in zip(wanted, infos, strict=True):
                if info is not None:
                    found.setdefault(spec.name, name)
        return found
