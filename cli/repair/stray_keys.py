"""Find, list or delete the keys that a node has kept of another node's slot (see plan.py)."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cli.console.output import Printer, text_of
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.migration.hidden_keys import count_in_hidden_slots, hidden_among, read_hidden_slots
from shoal.cli.migration.sharded_databases import count_in_other_databases
from shoal.cli.migration.value_comparison import call_asking
from shoal.cli.network.client import Client
from shoal.cli.network.replies import Reply
from shoal.cli.repair.plan import Repair
from shoal.cli.topology.discovery import Cluster, expect_integer, expect_list, read_node
from shoal.cli.topology.key_counts import KeyCounts, count_everywhere
from shoal.cli.topology.views import LiveNode

_KEYS_NAMED = 5
_NAME_BYTES = 100
_BATCH_KEYS = 500


async def count_with_hidden_keys(
    cluster: Cluster, slots: Sequence[int], printer: Printer, *, force: bool
) -> KeyCounts:
    """Count the keys of these slots on all primaries, including those that a plain count omits.

    These are the keys that Redis hides, and those in Valkey's databases above 0.
    """
    if not slots:
        return {}
    listed = await count_everywhere(cluster, slots)
    counts = {slot: dict(holders) for slot, holders in listed.items()}
    for node in cluster.view.primaries:
        link = cluster.connection(node.id)
        try:
            omitted = await count_in_other_databases(link, slots)
            omitted.update(await count_in_hidden_slots(link, node, slots))
        except ReplyError as refusal:
            printer.loss(str(refusal), is_accepted=force)
            continue
        for slot, keys in omitted.items():
            holders = counts.setdefault(slot, {})
            holders[node.id] = holders.get(node.id, 0) + keys
    return counts


async def name_strays(cluster: Cluster, repairs: Sequence[Repair]) -> str:
    """List the first few stray keys for a message. The text is empty if there are none."""
    names: list[str] = []
    for repair in repairs:
        for holder in repair.stray_holders:
            keys = await _first_keys(cluster, cluster.view.find(holder), repair.slot)
            names += [text_of(key[:_NAME_BYTES]) or '""' for key in keys]
            if len(names) > _KEYS_NAMED:
                return f"{', '.join(names[:_KEYS_NAMED])} and more"
    return ", ".join(names)


async def _first_keys(cluster: Cluster, holder: LiveNode, slot: int) -> list[bytes]:
    """Return one key more than a message names, even if the holder hides the slot."""
    if not hidden_among(holder, [slot]):
        return await _list_keys(cluster.connection(holder.id), slot, _KEYS_NAMED + 1)
    command = ("CLUSTER", "GETKEYSINSLOT", slot, _KEYS_NAMED + 1)
    replies = await read_hidden_slots(cluster.connection(holder.id), {slot: command})
    return _keys_in(replies[slot], slot)


async def discard_strays(cluster: Cluster, repair: Repair) -> int:
    """Delete a slot's stray keys, and return their number. The holders must have it marked as importing."""
    deleted = 0
    for holder in map(cluster.connection, repair.stray_holders):
        previous: list[bytes] = []
        while keys := await _list_keys(holder, repair.slot, _BATCH_KEYS):
            if keys == previous:
                raise CliError(f"{holder.address} keeps listing deleted keys of slot {repair.slot}")
            await _require_still_stray(cluster.connection(repair.owner), repair.slot)
            for reply in await call_asking(holder, [("UNLINK", key) for key in keys]):
                deleted += expect_integer(reply, f"deleting stray keys on {holder.address}")
            previous = keys
    return deleted


async def _require_still_stray(owner: Client, slot: int) -> None:
    """Raise CliError if a move has begun since the plan, so that the listed keys may be current ones."""
    entry = (await read_node(owner)).entry
    if not entry.slot_bits >> slot & 1 or slot in dict(entry.migrating):
        raise CliError(f"somebody else is moving slot {slot} from {owner.address}; run this again")


async def _list_keys(node: Client, slot: int, limit: int) -> list[bytes]:
    return _keys_in(await node.call("CLUSTER", "GETKEYSINSLOT", slot, limit), slot)


def _keys_in(reply: Reply, slot: int) -> list[bytes]:
    return [key for key in expect_list(reply, f"listing the keys of slot {slot}") if isinstance(key, bytes)]
