"""Consistency checks across the lines of nodes.conf.

Typical mistakes from manual edits that Redis tolerates are repaired with a warning.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from shoal.cluster.bus.messages import NodeFlag
from shoal.cluster.slot_sets import ranges_of, ranges_to_bits
from shoal.cluster.state.saved import SavedNode
from shoal.support.lazy_dataclasses import dataclass

Warn = Callable[[str], None]


class NodesConfError(Exception):
    """nodes.conf is invalid. `line` counts from 1; 0 means the file as a whole."""

    def __init__(self, line: int, problem: str) -> None:
        super().__init__(f"line {line}: {problem}" if line else problem)
        self.line = line
        self.problem = problem


@dataclass(slots=True)
class NodeLine:
    """A parsed node line and its line number."""

    number: int
    node: SavedNode
    migrating: tuple[tuple[int, str], ...]
    importing: tuple[tuple[int, str], ...]


def check_nodes(lines: list[NodeLine]) -> NodeLine:
    """Return the `myself` line. Raises NodesConfError for duplicate nodes and impossible roles."""
    numbers: dict[str, int] = {}
    for line in lines:
        node = line.node
        if numbers.setdefault(node.id, line.number) != line.number:
            raise NodesConfError(line.number, f"node {node.id} is already on line {numbers[node.id]}")
        if node.primary == node.id:
            raise NodesConfError(line.number, "the node follows itself")
        if node.primary is not None and not node.flags & NodeFlag.REPLICA:
            raise NodesConfError(line.number, "follows a primary without being a slave")
        if node.slots and node.flags & NodeFlag.REPLICA:
            raise NodesConfError(line.number, "a slave owns slots")
    mine = [line for line in lines if line.node.flags & NodeFlag.MYSELF]
    if not mine:
        raise NodesConfError(0, "no node is marked as myself")
    if len(mine) > 1:
        raise NodesConfError(mine[1].number, f"myself is already on line {mine[0].number}")
    return mine[0]


def missing_nodes(lines: list[NodeLine], warn: Warn) -> list[SavedNode]:
    """Create a node without an address for each id that is referenced but has no line.

    If such a node is alive, its next PING supplies the address. Its replicas and open slots then work again.
    """
    known = {line.node.id for line in lines}
    missing = []
    for line in lines:
        for named in (line.node.primary, *(peer for _, peer in line.migrating + line.importing)):
            if named is not None and named not in known:
                known.add(named)
                missing.append(SavedNode(named, flags=NodeFlag.PRIMARY | NodeFlag.NOADDR))
                warn(
                    f"line {line.number}: node {named} has no line of its own and is added without an "
                    "address. If it is gone for good, move its replicas with CLUSTER REPLICATE and remove "
                    "it with CLUSTER FORGET."
                )
    return missing


def resolve_duplicate_slots(lines: list[NodeLine], warn: Warn) -> None:
    """Give a slot that is on several lines to the greatest config epoch. In a tie, the first line wins."""
    taken = 0
    for line in sorted(lines, key=lambda line: -line.node.config_epoch):
        bits = ranges_to_bits(line.node.slots)
        if lost := bits & taken:
            owner = next(
                other for other in lines if other is not line and ranges_to_bits(other.node.slots) & lost
            )
            line.node = replace(line.node, slots=ranges_of(bits & ~lost))
            warn(
                f"line {line.number}: ignoring {lost.bit_count()} of its slots, starting with "
                f"{ranges_of(lost)[0][0]}, because they have another owner (see line {owner.number}). "
                "Run `shoal check` to see whether all nodes agree."
            )
        taken |= bits
