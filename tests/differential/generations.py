"""Picks the reference server for a command: the oldest since Redis 8.0 that has all of Shoal's options."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from shoal.node.commands.spec import CommandSpec
from tests.differential.executor import RealServer

NEWEST = (8, 8)
"""The newest reference version of Redis. Newer options have their own tests."""

EXTENDED_IN = {
    "BITOP": "redis82",
    "XADD": "redis82",
    "XTRIM": "redis82",
    "XREADGROUP": "redis88",
    "SET": "redis88",
}
"""Commands that gained options after Redis 8.0, and the first server that has them."""


def is_newer(since: str | None) -> bool:
    """Whether this version is newer than every reference server."""
    return since is not None and tuple(map(int, since.split(".")[:2])) > NEWEST


@dataclass(frozen=True)
class Generations:
    """Real servers by name, from the oldest to the newest."""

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
                    found.setdefault(spec.name, EXTENDED_IN.get(spec.name, name))
        return found
