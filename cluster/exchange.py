"""The exchange of statuses, in which a node tells others what only it knows.

Each subject has a MODULE message of its own, which other servers ignore: durable terms, voters, the cluster
record, the layout, and a node's health. A status travels on its sender's own link, so that an older one
cannot overtake a newer one. It goes out when it changes, and on each new link. It is lost if the receiver
does not know the sender yet, or if the sender cannot save nodes.conf. So each subject says when to repeat it.
"""

from __future__ import annotations

from math import inf
from typing import Protocol

from shoal.cluster.bus.messages import Module
from shoal.cluster.state.context import Context
from shoal.cluster.state.view import Node

REPORT, QUESTION = 0, 1
"""The kinds of message. The receiver of a question replies with its own status."""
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


def tell(
    context: Context,
    node: Node,
    module: int,
    status: Status,
    kind: int = REPORT,
    *,
    every_ms: float = inf,
    news: object = None,
) -> bool:
    """Send a status if it is due, and return whether it was. With `news`, only its changes count."""
    link, news = node.link, status if news is None else news
    if link is None or not link.connected or node.handshake:
        return False
    told, told_ms = link.told.get(module, (None, 0))
    if told == news and context.now_ms < told_ms + every_ms:
        return False
    link.told[module] = news, context.now_ms
    context.send(link, Module(context.header(), module, kind, status.encode()))
    return True


def last_told(node: Node, module: int) -> object:
    """The latest news on our present link to `node`, or None."""
    return node.link.told.get(module, (None, 0))[0] if node.link is not None else None
