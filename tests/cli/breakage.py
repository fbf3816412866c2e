"""Breaks a real or simulated cluster with random administrative commands, and checks its repair."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import Any

from tests.sim.nodes.client import Command
from tests.sim.nodes.cluster import tag_of

SLOTS = (0, 1, 6000, 12000)

Pipeline = Callable[[Sequence[Command]], list[Any]]
"""Runs commands on one primary and returns all replies, including errors."""


class Breakage:
    """Leaves any mix of marks, claims, wrong views and stray keys.

    A key has a different value on the first node than on the others.
    """

    def __init__(self, primaries: Sequence[Pipeline], rng: Random) -> None:
        self._primaries, self._rng = primaries, rng
        self._ids = [run([("CLUSTER", "MYID")])[0] for run in primaries]
        self._written: set[tuple[str, str]] = set()

    def apply(self) -> None:
        rng = self._rng
        slots = rng.sample(SLOTS, rng.randint(1, 3))
        for run in self._primaries:
            self._run(run, [self._write(slot) for slot in slots * rng.randrange(4)])
        for _ in range(rng.randint(1, 16)):
            at = rng.randrange(len(self._ids))
            self._run(
                self._primaries[at], self._damage(rng.choice(slots), self._ids[at], rng.choice(self._ids))
            )

    def _write(self, slot: int) -> Command:
        """`_run` adds the value."""
        return "SET", f"{tag_of(slot)}{self._rng.randrange(12)}"

    def _damage(self, slot: int, me: str, other: str) -> list[Command]:
        setslot, bump = ("CLUSTER", "SETSLOT", slot), ("CLUSTER", "BUMPEPOCH")
        stray = [
            (*setslot, "IMPORTING", other),
            *(part for _ in range(2) for part in (("ASKING",), self._write(slot))),
        ]
        return self._rng.choice(
            [
                [(*setslot, "MIGRATING", other)],
                [(*setslot, "IMPORTING", other)],
                [(*setslot, "NODE", other)],
                [(*setslot, "NODE", me), self._write(slot)],
                [(*setslot, "NODE", me), bump],
                [("CLUSTER", "DELSLOTS", slot)],
                [("CLUSTER", "DELSLOTS", slot), ("CLUSTER", "ADDSLOTS", slot), self._write(slot)],
                [(*setslot, "STABLE")],
                [bump],
                stray,
                [*stray, (*setslot, "STABLE")],
            ]
        )

    def _run(self, run: Pipeline, commands: Sequence[Command]) -> None:
        value = "first" if run is self._primaries[0] else "other"
        commands = [(*command, value) if command[0] == "SET" else command for command in commands]
        for command, reply in zip(commands, run(commands) if commands else (), strict=True):
            if command[0] == "SET" and reply == "OK":
                self._written.add(command[1:])

    def check_repaired(self) -> None:
        """Each key is stored once and can be read there, no value is lost, and no slot is open."""
        found, values = [], set()
        for run in self._primaries:
            keys, nodes = run([("KEYS", "*"), ("CLUSTER", "NODES")])
            assert "[" not in nodes, nodes
            names = [key.rpartition(":")[2] for key in keys]
            values.update(zip(names, run([("GET", key) for key in keys]) if keys else (), strict=True))
            found += [key for key in keys if not key.startswith("shoal-conflict:")]
        assert sorted(found) == sorted({key for key, _ in self._written}), "keys are lost or duplicated"
        assert values == self._written, "values are lost"
