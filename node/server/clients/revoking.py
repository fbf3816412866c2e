"""Finds subscriptions that a change to a user forbids."""

from __future__ import annotations

from shoal.node.dataset.algorithms.glob import glob_match
from shoal.node.server.acl.users import User
from shoal.node.server.state.client_state import Kind
from shoal.node.server.state.session import Session


def has_forbidden_subscription(session: Session, old: User, new: User) -> bool:
    """Whether a client of `old` has a subscription that `new` does not allow.

    If the change removes no channel pattern, existing subscriptions are not checked at all.
    """
    if session.subscriptions is None or any(selector.all_channels for selector in new.selectors):
        return False
    allowed = [channel for selector in new.selectors for channel in selector.channels]
    was_limited = not any(selector.all_channels for selector in old.selectors)
    before = [channel for selector in old.selectors for channel in selector.channels]
    if was_limited and set(before) <= set(allowed):
        return False
    names = session.subscriptions.names
    subscribed = [*names[Kind.CHANNEL], *names[Kind.SHARD]]
    return any(pattern not in allowed for pattern in names[Kind.PATTERN]) or any(
        not any(glob_match(pattern, channel) for pattern in allowed) for channel in subscribed
    )
