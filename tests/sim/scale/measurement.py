"""Measures a large cluster at rest, after a primary goes silent, and after another is killed."""

from __future__ import annotations

from typing import NamedTuple

from tests.sim.scale.machines import Host, Machines

TARGET_MS = 3000
WINDOW_MS = 1000
POLL_MS = 5
HEADER_BYTES, GOSSIP_ENTRY_BYTES = 2256, 104


class Traffic(NamedTuple):
    """Bytes sent per second, by the average node and by the busiest one."""

    mean: float
    busiest: float
    utilization: float
    """The share of its time in which the average node is busy."""


class Failure(NamedTuple):
    known_ms: int
    """Until every node has marked the primary FAIL."""
    replaced_ms: int
    """Until every node has given its slots to the replica."""
    traffic: Traffic
    """In the second with the most traffic. It includes the routine pings, which come in waves."""


class Figures(NamedTuple):
    at_rest: Traffic
    silent: Failure
    killed: Failure


def redis_formula(nodes: int, node_timeout_ms: int) -> float:
    """Bytes per second of a node that pings each peer twice per node timeout, and answers as many pings.

    This is an upper bound. Like Shoal, Redis skips a ping if gossip has reported a recent PONG.
    """
    packet = HEADER_BYTES + GOSSIP_ENTRY_BYTES * max(3, nodes // 10)
    return 2 * packet * (nodes - 1) / (node_timeout_ms / 2000)


def measure(nodes: int, node_timeout_ms: int, seed: int) -> Figures:
    """No node can suspect the silent one within the node timeout, so that time serves as the rest."""
    machines = Machines(nodes // 2, node_timeout_ms, seed)
    silent, killed = machines.rng.sample(machines.hosts[::2], 2)
    machines.run(node_timeout_ms // 3)
    silent.is_alive = False
    machines.sent_bytes.clear()
    machines.busy_ms.clear()
    machines.run(node_timeout_ms)
    at_rest = _take_traffic(machines, node_timeout_ms)
    after_silence = _watch(machines, silent, node_timeout_ms)
    machines.kill(killed)
    return Figures(at_rest, after_silence, _watch(machines, killed, 0))


def _watch(machines: Machines, victim: Host, elapsed_ms: int) -> Failure:
    limit_ms = 3 * victim.machine.settings.node_timeout_ms
    slot, (replica,) = next(victim.view.myself.slots()), victim.view.myself.replicas
    views = [host.view for host in machines.alive]
    known_ms = replaced_ms = 0
    windows = []
    while not (known_ms and replaced_ms):
        assert elapsed_ms < limit_ms, f"no failover within {limit_ms} ms"
        for _ in range(WINDOW_MS // POLL_MS):
            machines.run(POLL_MS)
            elapsed_ms += POLL_MS
            if not known_ms and all(view.nodes[victim.id].fail for view in views):
                known_ms = elapsed_ms
            if not replaced_ms and all(view.slot_owner[slot].id == replica.id for view in views):
                replaced_ms = elapsed_ms
        windows.append(_take_traffic(machines, WINDOW_MS))
    return Failure(known_ms, replaced_ms, max(windows))


def _take_traffic(machines: Machines, duration_ms: int) -> Traffic:
    rates = [machines.sent_bytes.pop(host, 0) * 1000 / duration_ms for host in machines.alive]
    busy_ms = sum(machines.busy_ms.pop(host, 0) for host in machines.alive)
    return Traffic(sum(rates) / len(rates), max(rates), busy_ms / duration_ms / len(rates))
