"""Check whether the targets of a plan have the memory and the replicas for their new slots."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from shoal.cli.console.output import Printer, refuse_unless_forced
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.client import Client
from shoal.cli.topology.discovery import Cluster, expect_text, read_info
from shoal.cli.topology.info_fields import needed_replicas, parse_info
from shoal.cli.topology.key_counts import bytes_to_move
from shoal.cluster.plans import Move


class Memory(NamedTuple):
    used: int
    """The part that counts against the limit."""
    limit: int
    policy: str

    @property
    def evicts(self) -> bool:
        return self.limit > 0 and self.policy != "noeviction"


async def require_durable_replicas(
    cluster: Cluster, moves: Sequence[Move], printer: Printer, *, dry_run: bool
) -> None:
    """Raise CliError if a target has fewer replicas than its `cluster-durable-replicas`. A dry run warns.

    It would refuse an atomic migration. Key by key, it would get slots that it cannot serve.
    """
    view = cluster.view
    for target in sorted({move.target for move in moves}):
        state = await read_info(cluster.connection(target), "replication")
        needed = needed_replicas(state)
        has_enough_links = f"slave{needed - 1}" in state  # its replicas may be unreachable only for us
        if len(view.replicas_of(target)) < needed and not has_enough_links:
            address = view.find(target).address
            replicas = count(needed, "replica")
            problem = f"{address} cannot serve slots, because durable mode needs {replicas} for it"
            command = f"shoal add-node NEW_NODE {address} --primary-id {address}"
            advice = f"Start its replicas, or add one: {command}"
            if not dry_run:
                raise CliError(problem, [advice])
            printer.warning(f"{problem}. {advice}")


async def require_room(cluster: Cluster, moves: Sequence[Move], printer: Printer, *, force: bool) -> None:
    """Refuse moves that would push a target above its `maxmemory`, unless forced. The sizes are estimates."""
    try:
        shortages = await _find_shortages(cluster, moves)
    except ReplyError as error:
        if all([await _never_evicts(cluster.connection(move.target)) for move in moves]):
            return
        shortages = [f"Cannot tell whether the slots will fit without evicting keys: {error}."]
        remedy = "Use a user who may send that command."
    else:
        remedy = "Raise maxmemory there, or move fewer slots."
    refuse_unless_forced(printer, shortages, remedy, force=force)


async def _never_evicts(node: Client) -> bool:
    limit, policy = await node.call_many(
        [("CONFIG", "GET", "maxmemory"), ("CONFIG", "GET", "maxmemory-policy")]
    )
    return limit == [b"maxmemory", b"0"] or policy == [b"maxmemory-policy", b"noeviction"]


async def _find_shortages(cluster: Cluster, moves: Sequence[Move]) -> list[str]:
    """Describe each target that lacks room. Raises ReplyError.

    It asks one node at a time. A refusal would cancel concurrent calls, and break connections that we need.
    """
    node_ids = sorted({node_id for move in moves for node_id in (move.source, move.target)})
    memories = {node_id: await read_memory(cluster.connection(node_id)) for node_id in node_ids}
    shortages = []
    for target, memory in memories.items():
        arriving = [move for move in moves if move.target == target]
        at_most = sum(memories[source].used for source in {move.source for move in arriving})
        may_overflow = 0 < memory.limit < memory.used + at_most
        if not (arriving and may_overflow):
            continue
        added = await _size_of(cluster, arriving)
        if added and memory.used + added > memory.limit:  # slots may arrive before others have left
            address = cluster.view.find(target).address
            shortages.append(f"The slots will not fit on {address}: {_explain(memory, added)}")
    return shortages


async def read_memory(node: Client) -> Memory:
    info = parse_info(expect_text(await node.call("INFO", "memory")))
    used, uncounted, limit = (
        int(text) if (text := info.get(name, "")).isdecimal() else 0
        for name in ("used_memory", "mem_not_counted_for_evict", "maxmemory")
    )
    return Memory(used - uncounted, limit, info.get("maxmemory_policy", ""))


async def _size_of(cluster: Cluster, moves: Sequence[Move]) -> int:
    sizes = [await bytes_to_move(cluster, move.source, move.slots) for move in moves]
    return sum(map(sum, sizes))


def _explain(memory: Memory, added: int) -> str:
    if memory.policy == "noeviction" or added > memory.limit:
        outcome = "The move will fail"
    elif memory.policy.startswith("volatile"):
        outcome = "It will evict keys with a TTL, and the move will fail if there are too few"
    else:
        outcome = "It will evict keys to make room"
    return (
        f"they take about {megabytes(added)}, and it uses {megabytes(memory.used)} of"
        f" {megabytes(memory.limit)}. {outcome}."
    )


def megabytes(size: int) -> str:
    return f"{size / 2**20:.1f} MB"
