"""MONITOR for a proxy client. Each node shows the commands of its own clients, and those of scripts.

Like a subscriber, the client is disconnected if it may miss some: an upstream breaks or a node appears.

The proxy shows all nodes as one server, so it asks each of them (`fan_out.py`).
"""

from __future__ import annotations

from shoal.node.resp.parser import Arguments
from shoal.node.server.monitoring.monitor import Monitors
from shoal.node.server.plain import merges
from shoal.node.server.plain.client import PlainClient
from shoal.node.server.plain.fan_out import (
    BEST_EFFORT_MS,
    FanOut,
    encode_node_local,
    may_be_alive,
    members,
    unrestricted_upstreams,
)
from shoal.node.server.plain.upstream import Upstream


class Monitor:
    """One proxy client's MONITOR, with an upstream to each other node."""

    def __init__(self, client: PlainClient, monitors: Monitors) -> None:
        self._client = client
        self._monitors = monitors
        self._upstreams = unrestricted_upstreams(3)
        self._upstreams.on_push = self._pushed
        self._upstreams.on_close = lambda upstream: self._fail()
        self._is_on = False

    def start(self, argv: Arguments) -> None:
        """Start MONITOR on all other nodes, and reply once they have confirmed it."""
        fan_out = FanOut(
            self._client.forwarding, self._upstreams, encode_node_local(argv), lambda node: not node.is_myself
        )
        fan_out.then(self._client, lambda: self._confirm(fan_out))

    def end(self) -> None:
        """Stop monitoring on all nodes: at RESET, at disconnection, or after a failed start."""
        self._is_on = False
        self._monitors.remove(self._client.session)
        self._upstreams.close_all()

    def _confirm(self, fan_out: FanOut) -> None:
        """Reply to MONITOR once the fan-out has ended. It fails unless every live node has accepted it."""
        error = fan_out.failure or next(filter(merges.is_error, fan_out.replies.values()), None)
        self._client.answer(error or b"+OK\r\n")
        if error:
            self.end()
        else:
            self._is_on = True
            self._monitors.add(self._client.session)
            self._check_members()

    def _check_members(self) -> None:
        """Check periodically that every live node is monitored. If one is not, disconnect the client."""
        forwarding = self._client.forwarding
        upstreams = self._upstreams.by_node
        others = [node for node in members(forwarding) if may_be_alive(node) and not node.is_myself]
        if any(node not in upstreams for node in others):
            self._fail()
        elif self._is_on:
            forwarding.call_at(self._client.session.steady_ms + BEST_EFFORT_MS, self._check_members)

    def _fail(self) -> None:
        """Disconnect the client because it may have missed commands, unless MONITOR is not on."""
        if self._is_on:
            self._client.disconnect("it may have missed commands")

    def _pushed(self, upstream: Upstream, data: bytes) -> None:
        """Pass on a line of another node's MONITOR, which arrives wrapped in a push."""
        if self._is_on and not self._client.session.closing:
            self._client.session.send_bytes(merges.elements(data)[0])
