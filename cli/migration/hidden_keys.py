"""Find the keys that Redis 8.4 and later holds, but does not list.

Such a node lists only the keys of slots that it owns or imports. But the successor of a migration's target
has keys of slots that it does not import, and so has a node with stray keys. A repair that overlooked them
would close their slots, and an atomic migration of these slots would delete them.

So we mark a slot as importing, read it, and remove the mark, all in one transaction. No client sees the mark.
This could disturb another tool that opens the same slot, so we do it only on a node that does hide keys.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from shoal.cli.errors import CliError, ReplyError
from shoal.cli.migration.slot_transactions import SlotTransactions
from shoal.cli.network.client import Client, Command
from shoal.cli.network.replies import Reply
from shoal.cli.topology.discovery import expect_integer, expect_text, read_node
from shoal.cli.topology.info import parse_info_reply
from shoal.cli.topology.info_fields import keys_by_database
from shoal.cli.topology.views import LiveNode, NodeEntry, own_entry, parse_cluster_nodes
from shoal.cluster.slot_sets import bits_of
from shoal.cluster.slots import SLOT_COUNT
from shoal.support.error_texts import KnownError

_SLOTS_AT_ONCE = 1024
_MIGRATIONS_FIELD = "cluster_slot_migration_active_tasks"
_TRIM_FIELD = "cluster_slot_migration_active_trim_running"
"""Redis hides keys for the sake of its atomic migration, which also added these fields to CLUSTER INFO."""


class HiddenKeys(NamedTuple):
    """The number of keys that a node does not list in any slot."""

    keys: int
    is_migrating: bool = False
    """Whether they may belong to an atomic migration, which is receiving or deleting them."""


def hidden_among(node: LiveNode, slots: Collection[int]) -> list[int]:
    """Return those of the slots whose keys the node does not list."""
    if _TRIM_FIELD not in node.cluster_info:
        return []
    listed = node.entry.slot_bits | bits_of(slot for slot, _ in node.entry.importing)
    return [slot for slot in slots if not listed >> slot & 1]


async def count_hidden_keys(link: Client, node: LiveNode) -> HiddenKeys:
    """Subtract the keys of all slots from the node's total. Raises ReplyError if it refuses.

    This only reads. The transaction keeps writes and slot moves from changing the difference. The total
    comes from INFO, because DBSIZE omits hidden keys while a migration is running.
    """
    if _TRIM_FIELD not in node.cluster_info:
        return HiddenKeys(0)
    reads: list[Command] = [("INFO", "keyspace"), ("CLUSTER", "INFO")]
    reads += [("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in range(SLOT_COUNT)]
    replies = await link.call_many([("MULTI",), *reads, ("EXEC",)])
    outcome = replies[-1]
    if not isinstance(outcome, list) or len(outcome) != len(reads):
        reason = next((reply for reply in replies if isinstance(reply, ReplyError)), "no valid reply")
        raise ReplyError(f"{link.address} does not say whether it has keys outside its slots: {reason}")
    keyspace, cluster_info, *counts = outcome
    total = sum(keys_by_database(parse_info_reply(keyspace)).values())
    listed = sum(expect_integer(reply, f"counting the keys on {link.address}") for reply in counts)
    state = parse_info_reply(cluster_info)
    is_migrating = state.get(_MIGRATIONS_FIELD) != "0" or state.get(_TRIM_FIELD) != "0"
    return HiddenKeys(total - listed, is_migrating)


async def count_in_hidden_slots(link: Client, node: LiveNode, slots: Collection[int]) -> dict[int, int]:
    """Count the keys of those slots that the node hides. Empty slots are left out.

    Raises ReplyError if the node does not say whether it hides any keys, and CliError if it does hide some
    but refuses to show them.
    """
    hidden = hidden_among(node, slots)
    if not hidden or not (await count_hidden_keys(link, node)).keys:
        return {}
    counts: dict[int, int] = {}
    for start in range(0, len(hidden), _SLOTS_AT_ONCE):
        group = hidden[start : start + _SLOTS_AT_ONCE]
        reads = {slot: ("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in group}
        for slot, reply in (await read_hidden_slots(link, reads)).items():
            if keys := expect_integer(reply, f"counting the keys on {link.address}"):
                counts[slot] = keys
    return counts


async def read_hidden_slots(link: Client, reads: Mapping[int, Command]) -> dict[int, Reply]:
    """Run each slot's command while the node lists that slot, and return the replies by slot.

    Raises CliError if the node refuses to open a slot, which would then seem empty.
    """
    node = await read_node(link)  # another tool may have opened or moved slots since our view
    hidden = set(hidden_among(node, reads))
    commands: list[Command] = [("CLUSTER", "NODES")]
    commands += [("CLUSTER", "SETSLOT", slot, "IMPORTING", node.id) for slot in hidden]  # any primary will do
    commands += reads.values()
    commands += [("CLUSTER", "SETSLOT", slot, "STABLE") for slot in hidden]
    try:
        nodes, *replies = await SlotTransactions().run(link, commands)
    except ReplyError as refusal:
        raise _cannot_list(link, refusal) from refusal
    before = own_entry(parse_cluster_nodes(expect_text(nodes)))
    await link.call_many(_restore_marks(before, hidden))
    _require_opened(link, replies[: len(hidden)])
    return dict(zip(reads, replies[len(hidden) :], strict=False))


def _restore_marks(before: NodeEntry, slots: Collection[int]) -> list[Command]:
    """Build the commands that restore the marks which another tool set just before our transaction."""
    return [
        ("CLUSTER", "SETSLOT", slot, state, peer)
        for state, marks in (("IMPORTING", before.importing), ("MIGRATING", before.migrating))
        for slot, peer in marks
        if slot in slots
    ]


def _require_opened(link: Client, replies: Sequence[Reply]) -> None:
    """Raise CliError if a refused IMPORTING may have left stray keys hidden.

    A slot that the node has just got is listed anyway. The keys of a slot in an atomic migration belong to
    that migration.
    """
    harmless = (KnownError.ALREADY_OWNER, KnownError.SLOT_IN_ATOMIC_MIGRATION)
    for reply in replies:
        if isinstance(reply, ReplyError) and not any(each.matches(reply) for each in harmless):
            raise _cannot_list(link, reply)


def _cannot_list(link: Client, refusal: ReplyError) -> CliError:
    return CliError(
        f"{link.address} has keys in slots that it does not serve, but it refuses the CLUSTER SETSLOT "
        "transaction that would show them",
        [str(refusal)],
    )
