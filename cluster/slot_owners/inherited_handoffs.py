"""Decides whether the handoffs that a replica takes over are proof that their keys may go.

How it arises: a replica misses the end of a migration, or cannot save it. It takes over before it has synced.
Why it matters: its shard may have got the slots since, so that the hidden keys exist nowhere else.
The rule: such a handoff loses its peer, in the same save as the promotion. It then only hides the keys until
they are in a kept copy, whichever node finishes it.
"""

from __future__ import annotations

from shoal.cluster.state.context import Context
from shoal.cluster.state.handoff_state import DELETING
from shoal.cluster.state.node import Node
from shoal.cluster.state.shards import own_shard


def has_followed(context: Context, primary: Node, *, has_votes: bool) -> bool:
    """Whether this replica has seen its primary's last steps.

    Voters refuse a replica that has missed an import. Without votes, the link must still carry data.
    """
    if context.primary_last_seen_ms is None or context.myself.data_age.is_outdated:
        return False
    # After this long, the others may have marked us FAIL and gone on, even if no ping of ours has timed out.
    is_silent = context.now_ms - primary.contact.data_received_ms > context.settings.node_timeout_ms
    return has_votes or (context.is_in_sync and not (is_silent or primary.has_timed_out))


def take_over(context: Context, *, is_current: bool) -> None:
    """Inherit our primary's handoffs. `is_current` says that we have seen its last steps."""
    view = context.view
    has_other_servers = any(node.is_other_server for node in own_shard(view).nodes)
    unowned = view.unclaimed_bits | ~view.assigned_bits
    for handoff in list(view.handoffs.values()):
        if has_other_servers and not (handoff.has_peer or handoff.slots & ~own_shard(view).slots):
            # Other servers claim slots without waiting for their replicas, so the import has succeeded.
            del view.handoffs[handoff.name]
        elif handoff.stage in DELETING and (handoff.slots & unowned or not is_current):
            view.handoffs[handoff.name] = handoff.without_peer()
