"""Find the keys that Redis 8.4 and later holds, but does not list.

Such a node lists only the keys of slots that it owns or imports. But the successor of a migration's target
has keys of slots that it does not import, and so has a node with stray keys. A repair that overlooked them
would close their slots, and clients would never see them again.

So we mark a slot as importing, read it, and remove the mark, all in one transaction. No client sees the mark.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from shoal.cli.errors import CliError, ReplyError
from shoal.cli.migration.slot_transactions import SlotTransactions
from shoal.cli.network.client import Command
from shoal.cli.network.replies import Reply
from shoal.cli.topology.discovery import Cluster, expect_integer
from shoal.cli.topology.key_counts import KeyCounts, count_hidden_keys, hides_unserved_slots
from shoal.cli.topology.views import LiveNode
from shoal.cluster.slot_sets import bits_of

_SLOTS_AT_ONCE = 1024


def hidden_among(node: LiveNode, slots: Sequence[int]) -> list[int]:
    """Return those of the slots whose keys the node does not list."""
    if not hides_unserved_slots(node):
        return []
    listed = node.entry.slot_bits | bits_of(slot for slot, _ in node.entry.importing)
    return [slot for slot in slots if not listed >> slot & 1]


async def with_hidden_keys(cluster: Cluster, counts: KeyCounts, slots: Sequence[int]) -> KeyCounts:
    """Return the key counts of these slots, with the hidden keys added. Raises CliError if a node refuses."""
    complete = {slot: dict(holders) for slot, holders in counts.items()}
    for node in cluster.view.primaries:
        hidden = hidden_among(node, slots)
        if not hidden or await count_hidden_keys(cluster, node) == 0:
            continue
        for start in range(0, len(hidden), _SLOTS_AT_ONCE):
            reads = {
                slot: ("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in hidden[start : start + _SLOTS_AT_ONCE]
            }
            for slot, reply in zip(reads, await read_hidden_slots(cluster, node, reads), strict=True):
                if keys := expect_integer(reply, f"counting the keys on {node.address}"):
                    complete.setdefault(slot, {})[node.id] = keys
    return complete


async def read_hidden_slots(cluster: Cluster, node: LiveNode, reads: Mapping[int, Command]) -> list[Reply]:
    """Run each slot's command while the node imports that slot, and return the replies.

    Raises CliError if the node refuses a mark, because the slot would then seem empty.
    """
    commands: list[Command] = []
    for slot, read in reads.items():
        commands.append(("CLUSTER", "SETSLOT", slot, "IMPORTING", node.id))  # any primary will do
        commands.append(read)
        commands.append(("CLUSTER", "SETSLOT", slot, "STABLE"))
    try:
        replies = await SlotTransactions().run(cluster.connection(node.id), commands)
    except ReplyError as refusal:
        raise _cannot_list(node, refusal) from refusal
    for reply in replies[::3]:
        if isinstance(reply, ReplyError):
            raise _cannot_list(node, reply)
    return list(replies[1::3])


def _cannot_list(node: LiveNode, refusal: ReplyError) -> CliError:
    return CliError(
        f"{node.address} may have keys in slots that it does not serve, but it refuses the CLUSTER SETSLOT "
        "transaction that would show them",
        [str(refusal)],
    )
