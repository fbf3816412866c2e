"""The time for which a step keeps a real node busy. Each simulated node has a core of its own.

The costs per gossip entry, tick and save are timings of that code on an Intel Xeon at 2 GHz. The others are
estimates from profiles of real nodes, and the wait for an fsync is assumed.
No step is batched, so bursts cost more than on a real node.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.cluster.bus.messages import Message, Ping
from shoal.cluster.effects import Connect, Effect, PersistConfig, Send
from shoal.cluster.events import Event, MessageReceived, Tick

STEP_MS = 0.3
SEND_MS = 0.08
CONNECT_MS = 0.4
GOSSIP_ENTRY_MS = 0.003
PONG_TIME_MS = 0.0003
"""Both for the sender, and again for the receiver."""
TICK_MS_PER_NODE = 0.002
SAVE_MS_PER_NODE = 0.008
FSYNC_MS = 2.0


def step_ms(event: Event, effects: Iterable[Effect], nodes: int) -> float:
    cost = STEP_MS
    if isinstance(event, MessageReceived):
        cost += _gossip_ms(event.message)
    elif isinstance(event, Tick):
        cost += TICK_MS_PER_NODE * nodes
    for effect in effects:
        match effect:
            case Send(_, message):
                cost += SEND_MS + _gossip_ms(message)
            case Connect():
                cost += CONNECT_MS
            case PersistConfig(fsync):
                cost += SAVE_MS_PER_NODE * nodes + FSYNC_MS * fsync
    return cost


def _gossip_ms(message: Message) -> float:
    if not isinstance(message, Ping):
        return 0
    times = message.pong_times.times if message.pong_times else ()
    return GOSSIP_ENTRY_MS * len(message.gossip) + PONG_TIME_MS * len(times)
