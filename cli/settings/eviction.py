"""Finds the nodes on which a cache can push out the keys of another application. No I/O."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from shoal.cli.settings.differences import Comparison
from shoal.cli.settings.directives import shown
from shoal.cli.topology.databases import name_databases
from shoal.cli.topology.views import LiveNode

ADVICE = (
    "Unless all of it is a cache, set maxmemory-policy to volatile-lru, which evicts only keys with a time "
    "to live, or to noeviction."
)


class EvictionRisk(NamedTuple):
    node: LiveNode
    policy: str

    @property
    def summary(self) -> str:
        databases = name_databases(self.node.other_databases)
        return f"A cache can evict a queue in {databases} on {self.node.address}."

    @property
    def reason(self) -> str:
        return f"All databases of a node share its maxmemory, and {self.policy} evicts any key."

    def __str__(self) -> str:
        return f"{self.summary} {self.reason} {ADVICE}"


def eviction_risks(comparison: Comparison) -> Iterator[EvictionRisk]:
    for node in comparison.nodes:
        if node.is_primary and node.has_whole_databases and node.other_databases:
            settings = comparison.settings[node.id]
            policy = settings.value("maxmemory-policy")
            if policy.startswith(b"allkeys-") and settings.value("maxmemory") not in (b"", b"0"):
                yield EvictionRisk(node, shown(policy))
