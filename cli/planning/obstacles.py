"""Explains why a plan leaves the shards uneven: a slot that is too large, or a shard that is full."""

from __future__ import annotations

import re
from collections import Counter

from shoal.cli.console.output import Json, Printer, text_of
from shoal.cli.network.client import Client
from shoal.cli.observe.fields import as_list, as_number
from shoal.cli.observe.traffic import parse_hot_keys
from shoal.cli.planning.proposal import Proposal
from shoal.cli.topology.databases import databases_in_slots
from shoal.cli.topology.discovery import Cluster
from shoal.cluster.slots import key_slot

_SLOTS_NAMED = 3
_SAMPLED_KEYS = 100
_NAME_COLUMNS = 36
_MOST = 0.5
_HASH_TAG = re.compile(rb"[^{]*\{([^}]+)\}")


async def explain_obstacles(cluster: Cluster, proposal: Proposal, printer: Printer) -> list[Json]:
    """Warn of each obstacle, and return them for `--json`."""
    costs = proposal.costs or {}
    total = sum(costs.values())
    obstacles: list[Json] = []
    for slot in proposal.plan.oversized[:_SLOTS_NAMED]:
        part = costs[slot] / total
        printer.warning(f"The shards cannot be even: slot {slot} has {part:.0%} of the {proposal.unit}.")
        obstacle: dict[str, Json] = {"slot": slot, "percent": round(100 * part, 1)}
        if content := await _find_content(cluster, slot, proposal.unit):
            kind, name = content
            printer.line(f"   {_describe(kind, name)}")
            obstacle[kind] = name
        obstacles.append(obstacle)
    if obstacles:
        printer.line("   A slot moves only as a whole. Spread such data over more slots.")
    sources = {move.source for move in proposal.moves}
    for shard in proposal.plan.full:
        printer.warning(f"{cluster.view.address_of(shard)} is too near its maxmemory to take its share.")
        if shard in sources:
            printer.line("   This plan frees memory there, so a second run may get further.")
        obstacles.append({"full": shard})
    return obstacles


def _describe(kind: str, name: str) -> str:
    shown = name if len(name) <= _NAME_COLUMNS else f"{name[: _NAME_COLUMNS - 3]}..."
    return {
        "database": f"It holds database {shown}.",
        "key": f'Most of that is the key "{shown}".',
        "hash_tag": f"Most of that is the hash tag {{{shown}}}.",
        "example_key": f'One of its keys is "{shown}".',
    }[kind]


async def _find_content(cluster: Cluster, slot: int, unit: str) -> tuple[str, str] | None:
    """Return the kind and the name of what makes a slot large, as far as a sample of its keys tells."""
    view = cluster.view
    owner = view.find(view.owners()[slot][0])
    link = cluster.connection(owner.id)
    in_slot, listed = await link.call_many(
        [("CLUSTER", "COUNTKEYSINSLOT", slot), ("CLUSTER", "GETKEYSINSLOT", slot, _SAMPLED_KEYS)]
    )
    for number in databases_in_slots(view, [slot]):
        if owner.other_databases.get(number, 0) > as_number(in_slot):
            return "database", str(number)
    keys = [key for key in as_list(listed) if isinstance(key, bytes)]
    weights = await _weigh(link, slot, keys, unit)
    if not weights:
        return None
    ((key, weight),) = weights.most_common(1)
    if weight > _MOST * weights.total():
        return "key", text_of(key)
    tags = Counter[bytes]()
    for each, weight in weights.items():
        if tagged := _HASH_TAG.match(each):
            tags[tagged[1]] += weight
    for tag, weight in tags.most_common(1):
        if weight > _MOST * weights.total():
            return "hash_tag", text_of(tag)
    return "example_key", text_of(key)


async def _weigh(link: Client, slot: int, keys: list[bytes], unit: str) -> Counter[bytes]:
    """Weigh a slot's keys by their size or by their use. Where the node does not tell, all count the same."""
    weights = Counter[bytes]()
    if unit == "bytes":
        usages = await link.call_many([("MEMORY", "USAGE", key) for key in keys])
        weights.update({key: int(as_number(usage)) for key, usage in zip(keys, usages, strict=True)})
    elif unit == "load":
        (reply,) = await link.call_many([("HOTKEYS", "GET")])
        hot = (key for key in parse_hot_keys(reply) or () if not key.database and key_slot(key.name) == slot)
        weights.update({key.name: int(key.rate) for key in hot})
    return +weights or Counter(keys)
