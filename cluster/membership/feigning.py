"""Starts and ends a feigned failure, in which a primary shows no sign of life on the cluster bus.

Only this module sets `view.feigns_failure`. failover/empty_restart.py explains the protocol, and decides
when to start and when to give up. The transitions are in this lower layer, because a change of our role also
ends the feigning.
"""

from __future__ import annotations

from shoal.cluster.membership import links
from shoal.cluster.state.context import Context


def start(context: Context) -> None:
    """Close all links, and stop answering pings and PSYNC."""
    links.close_all(context)
    context.view.feigns_failure = True
    context.view.refuses_psync = True


def stop(context: Context) -> None:
    """Accept PSYNC again. If we have ignored pings, rejoin the cluster bus on new connections.

    On the old connections, the peers' pings would stay unanswered. Our own packets count as signs of life, so
    a peer would neither reconnect nor ping again, and would never get the PONG that clears its PFAIL. Our
    outbound links have carried only probes, so they restart too, as do all handshakes.
    """
    if context.view.feigns_failure:
        links.close_all(context)
    reset(context)


def reset(context: Context) -> None:
    """Answer pings and PSYNC again, but keep the links. After CLUSTER RESET, there is no peer to rejoin."""
    context.view.feigns_failure = False
    context.view.refuses_psync = False
