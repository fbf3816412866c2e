"""Which slots need attention, and the command that helps. No I/O."""

from __future__ import annotations

from dataclasses import dataclass

from shoal.cli.console.output import Json
from shoal.cli.topology.health import Health
from shoal.cli.topology.liveness import running_but_unreachable
from shoal.cli.topology.migrations import Migration
from shoal.cli.topology.reports import format_ranges
from shoal.cli.topology.views import Topology
from shoal.cluster.slot_sets import bits_of, ranges_of, ranges_to_bits


@dataclass(frozen=True, slots=True)
class Advice:
    """A slot set with a problem. `command` is empty if the nodes will solve it by themselves."""

    slots: int
    problem: str
    command: str = ""

    def __str__(self) -> str:
        return f"Slots {format_ranges(ranges_of(self.slots))} {self.problem}" + (
            f": {self.command}" if self.command else "."
        )

    def describe(self) -> Json:
        slots = [list(pair) for pair in ranges_of(self.slots)]
        return {"slots": slots, "problem": self.problem, "command": self.command}


def advise(view: Topology, health: Health) -> list[Advice]:
    """Group the slots with problems by cause, each with the command that helps."""
    fix = f"shoal fix {view.seed}"
    opened = bits_of(each.slot for each in health.open_slots)
    uncovered = ranges_to_bits(health.uncovered) & ~health.unchecked
    lost = uncovered & ranges_to_bits(pair for node in view.lost_primaries for pair in node.entry.ranges)
    disputed = view.contested_bits
    for node in view.nodes:
        believed = {entry.id: entry.slot_bits for entry in node.view}
        for owner in view.primaries:
            disputed |= owner.entry.slot_bits & ~believed.get(owner.id, 0)
    strays = bits_of(health.multiple_owners) & ~opened & ~view.contested_bits & ~uncovered
    found = [
        Advice(
            health.unchecked,
            "are on a primary that seems to run, but that this tool cannot read",
            f"shoal why cluster {view.seed}",
        ),
        Advice(opened & ~health.unchecked, "are open", fix),
        Advice(uncovered & ~lost, "have no owner", fix),
        Advice(
            lost,
            "are on a node that does not answer. Start it, or give up its keys",
            f"{fix} --fix-with-unreachable-masters",
        ),
        Advice(disputed, "have no agreed owner", fix),
        Advice(strays, "have keys outside their owner", f"{fix} --search-multiple-owners"),
    ]
    return [advice for advice in found if advice.slots]


def advise_on_migration(view: Topology, migration: Migration) -> Advice:
    """Describe a running migration, with a remedy if its target is lost.

    A source that has granted its slots waits for the target, however long that takes.
    """
    if migration.state == "failover-granted" and migration.target not in running_but_unreachable(view):
        for lost in view.unreachable:
            if lost.entry.id == migration.target:
                problem = f"wait for {lost}. Start it. If its shard is gone for good"
                return Advice(
                    migration.slots, problem, f"shoal call {view.seed} CLUSTER FORGET {lost.entry.id}"
                )
    status = ": ".join(filter(None, (migration.state, migration.message)))
    return Advice(migration.slots, f"are moving from {migration.source} to {migration.target} ({status})")
