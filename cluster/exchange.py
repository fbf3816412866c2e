"""The exchange of statuses, in which a node tells others what only it knows.

Each subject has a MODULE message of its own, which other servers ignore: durable terms, voters, the fencing
table, the layout, and a node's health. A status travels on its sender's own link, so that an older one
cannot overtake a newer one. It goes out when it changes, and on each new link. It is lost if the receiver
does not know the sender yet, or if the sender cannot save nodes.conf. So each subject says when to repeat it.
"""

from __future__ import annotations

from math import inf
from typing import Protocol

from shoal.cluster.bus.messages import Module
from shoal.cluster.state.context import Context
from shoal.cluster.state.node import Node

REPORT = 0
"""The kind of a message that needs no reply."""
QUESTION = 1
"""The kind of a message whose receiver replies with its own status."""
REPEAT_MS = 1000
RETRY_MS_PER_NODE = 100


class Status(Protocol):
    def encode(self) -> bytes: ...


def retry_ms(context: Context) -> int:
    """Return how long to wait for an answer before asking again: from a second to half the node timeout.

    After a restart, every node asks all others at once, so answers take longer in a larger cluster.
    Retries that came sooner would delay them further, until the cluster made no progress at all.
    """
    scaled_ms = min(RETRY_MS_PER_NODE * len(context.view.nodes), context.settings.node_timeout_ms // 2)
    return max(REPEAT_MS, scaled_ms)


def send_status(
    context: Context,
    node: Node,
    module: int,
    status: Status,
    kind: int = REPORT,
    *,
    every_ms: float = inf,
    change_key: object = None,
) -> bool:
    """Send a status if it has changed or `every_ms` has passed. Return whether it was due.

    If `change_key` is given, it is compared instead of the status.
    """
    change_key = status if change_key is None else change_key
    if not is_due(context, node, module, change_key, every_ms):
        return False
    send_now(context, node, module, status, kind, change_key)
    return True


def send_now(
    context: Context, node: Node, module: int, status: Status, kind: int, change_key: object
) -> None:
    """Send a status that `is_due`."""
    link = node.link
    assert link is not None, "a status is due only on an open link"
    link.sent_statuses[module] = change_key, context.now_ms
    context.send(link, Module(context.header(), module, kind, status.encode()))


def is_due(context: Context, node: Node, module: int, change_key: object, every_ms: float) -> bool:
    """Whether `node` can get a status, and its change key is new or `every_ms` has passed."""
    link = node.link
    if link is None or not link.connected or node.handshake:
        return False
    sent, sent_ms = link.sent_statuses.get(module, (None, 0))
    return sent != change_key or context.now_ms >= sent_ms + every_ms


def last_sent(node: Node, module: int) -> object:
    """Return the status or change key that we last sent on our current link to `node`, or None."""
    return node.link.sent_statuses.get(module, (None, 0))[0] if node.link is not None else None
