"""Plans for a running cluster: measures what a request needs, and asks the planner."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from shoal.cli.console.output import Printer
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.migration.capacity import Memory
from shoal.cli.planning.measurements import SAMPLE_SECONDS, measure_data, read_memories, sample_load
from shoal.cli.planning.planner import Plan, plan_slots
from shoal.cli.planning.request import Request
from shoal.cli.topology.discovery import Cluster, read_info
from shoal.cli.topology.views import Topology
from shoal.cluster.plans import Move

_FILL_LIMITS = (0.9, 0.95, 1.0)
"""How much of `maxmemory` a plan may fill. Sizes are estimates, so only slots that must move get more."""
_BUFFERED_COPIES = 2
"""How often a value may be in a target's buffers while it arrives."""


@dataclass(frozen=True, slots=True)
class Proposal:
    """A plan, with the figures on which it rests."""

    plan: Plan
    unit: str = "slots"
    costs: Mapping[int, float] | None = None
    started: Sequence[Move] = ()
    """The moves of an interrupted run, which come first."""

    @property
    def moves(self) -> list[Move]:
        return [*self.started, *self.plan.moves]

    @property
    def stages(self) -> list[list[Move]]:
        """The moves by stage. Only a plan in which a shard both gives and takes can have more than one."""
        first, *later = self.plan.stages or ((),)
        return [[*self.started, *first], *map(list, later)]


async def propose(
    cluster: Cluster,
    request: Request,
    printer: Printer,
    *,
    by: str | None,
    force: bool,
    started: Sequence[Move] = (),
) -> Proposal:
    """Plan in the unit `by`. Without one, a drain goes by bytes if memory is limited, and all else by slots.

    The plan exceeds a node's memory only if slots that must move fit nowhere, or if `force` allows evictions
    for the sake of an even cluster. So the caller must still call `require_room`.
    """
    nodes = [node for node in cluster.view.primaries if node.id in request.slots]
    owners = [node for node in nodes if node.entry.ranges]
    memories = await read_memories(cluster, nodes)
    limited = {shard: memory for shard, memory in memories.items() if memory.limit and request.weights[shard]}
    unit = by or ("bytes" if request.is_drain and limited else "slots")
    all_data = sum(memory.used for memory in memories.values())
    may_overflow = any(all_data > memory.limit * _FILL_LIMITS[0] for memory in limited.values())

    costs: Mapping[int, float] | None = None
    sizes: Mapping[int, int] = {}
    if by == "load":
        printer.step(f"Sampling the load for {SAMPLE_SECONDS} s")
        costs = await sample_load(cluster, owners)
    elif by == "keys":
        costs = await measure_data(cluster, owners, "keys")
    if by == "bytes":
        sizes = await measure_data(cluster, owners, "bytes")
    elif unit in ("bytes", "load") or may_overflow:
        with suppress(ReplyError):
            sizes = await measure_data(cluster, owners, "bytes")
    if unit == "bytes":
        costs = sizes
    request = replace(request, costs=costs, sizes=sizes)
    if by is None:  # a few keys in a nearly empty cluster should not decide where thousands of slots go
        request = replace(request, expected_cost=sum(memory.limit for memory in limited.values()))
    reserves = await _buffer_reserves(cluster, request, limited)
    plan = _plan_within(request, limited, reserves, started, force=force)
    return Proposal(plan, unit if costs else "slots", costs, started)


async def _buffer_reserves(cluster: Cluster, request: Request, targets: Iterable[str]) -> dict[str, int]:
    """The memory that a drain should leave free on Redis or Valkey, where buffers count towards the limit."""
    leaving = (
        slot for node in cluster.view.primaries if request.weights.get(node.id) == 0 for slot in node.slots
    )
    largest = max((request.sizes.get(slot, 0) for slot in leaving), default=0)
    return {
        target: _BUFFERED_COPIES * largest
        for target in targets
        if largest and "shoal_version" not in await read_info(cluster.connection(target), "server")
    }


def _plan_within(
    request: Request,
    limited: Mapping[str, Memory],
    reserves: Mapping[str, int],
    started: Sequence[Move],
    *,
    force: bool,
) -> Plan:
    """Return the most cautious plan that moves all slots that must move."""
    attempts: list[tuple[float, Mapping[str, int]]] = [(_FILL_LIMITS[0], reserves)] if reserves else []
    attempts += [(part, {}) for part in _FILL_LIMITS]
    for part, reserved in attempts if limited and request.sizes else ():
        free = {
            shard: memory.limit * part - memory.used - reserved.get(shard, 0)
            for shard, memory in limited.items()
        }
        for move in started:
            if move.target in free:
                free[move.target] -= sum(request.sizes.get(slot, 0) for slot in move.slots)
        plan = plan_slots(replace(request, free=free))
        if force and plan.full and not (request.is_drain or request.is_exact):
            break
        if plan.is_complete:
            return plan
    return plan_slots(request)


def no_room(view: Topology, shard: str) -> CliError:
    """The refusal of a plan that can give a full shard nothing."""
    return CliError(
        f"{view.address_of(shard)} has no room for its share of the slots.",
        ["Raise maxmemory there. To let it evict keys instead, add --force."],
    )
