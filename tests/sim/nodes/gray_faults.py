"""Faults that leave a node alive but useless. Each lasts until the function that it returns is called.

repair = break_link(primary, replica, PORT)
cluster.run(10_000)
repair()
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from tests.sim.nodes.node import Node

WATCH_EVERY_MS = 20
MTU_BYTES = 1400

Repair = Callable[[], None]


def break_link(
    node: Node, other: Node, port: int | None = None, *, one_way: bool = False, refuses: bool = False
) -> Repair:
    """Stall the connections between two nodes, or only those to one port. PORT carries the replication.

    With `refuses`, they are reset, and new ones are refused. With `one_way`, only what `node` sends is
    stalled, or only the connections that it opens are refused.
    """
    network = node.network
    if not refuses:
        return partial(network.heal, network.cut([node.host], [other.host], port, one_way=one_way))
    paths = {(node.host, other.host, port)}
    if not one_way:
        paths.add((other.host, node.host, port))
    network.refuse(paths)
    return partial(network.stop_refusing, paths)


def drop_large_packets(node: Node, port: int | None = None, *, inbound: bool = False) -> Repair:
    """Imitate an MTU black hole: a connection stalls once the node sends a large packet, or is sent one.

    Connecting works. Each bus message is large, because its header has a bitmap of all slots.
    """
    network = node.network
    on_send = network.on_send
    stalled = []

    def stall_if_large(socket, item) -> None:
        is_large = len(item) > MTU_BYTES if isinstance(item, bytes) else hasattr(item, "header")
        host = socket.peer.host if inbound else socket.host
        if is_large and host == node.host and port in (None, socket.port):
            socket.is_late = True
            stalled.append(socket)
        on_send(socket, item)

    def repair() -> None:
        network.on_send = on_send
        network.deliver_late(stalled)

    network.on_send = stall_if_large
    return repair


def fill_disk(node: Node) -> Repair:
    """Make writes to the disk fail. With `appendfsync always`, the node then exits: see `supervise`."""
    node.storage.free_bytes = 0
    return partial(setattr, node.storage, "free_bytes", None)


def hang_disk(node: Node) -> Repair:
    """Make each fsync block. On the main thread, that freezes all of the node but its heartbeat."""
    node.storage.is_hung = True
    return node.storage.end_hang


def supervise(node: Node, *, down_ms: int = 100) -> Repair:
    """Restart the node `down_ms` after each exit. The repair leaves it running."""
    is_active = True
    scheduler = node.network.scheduler

    def watch() -> None:
        if not node.is_alive:
            scheduler.after(down_ms, restart)
        elif is_active:
            scheduler.after(WATCH_EVERY_MS, watch)

    def restart() -> None:
        if is_active:
            _start_if_dead(node)
            watch()

    def repair() -> None:
        nonlocal is_active
        is_active = False
        _start_if_dead(node)

    watch()
    return repair


def crash_in_a_loop(node: Node, *, up_ms: int, down_ms: int = 100) -> Repair:
    """Kill the node now, and `up_ms` after each restart. The repair leaves it running."""
    is_active = True

    def crash() -> None:
        if is_active:
            if node.is_alive:
                node.kill()
            node.network.scheduler.after(down_ms, restart)

    def restart() -> None:
        if is_active:
            node.start()
            node.network.scheduler.after(up_ms, crash)

    def repair() -> None:
        nonlocal is_active
        is_active = False
        _start_if_dead(node)

    crash()
    return repair


def _start_if_dead(node: Node) -> None:
    if not node.is_alive:
        node.start()
