"""Looks up seeds, and the hostnames of nodes that are out of contact. The state machine chooses them."""

from __future__ import annotations

import socket
from collections.abc import Callable

import trio

from shoal.cluster.events import Event, HostnameResolved
from shoal.cluster.machine import ClusterMachine
from shoal.node.runtime.idle_mode import IdleMode
from shoal.node.runtime.process.clock import steady_ms

INTERVAL_SECONDS = 0.5


async def look_up_hostnames(
    machine: ClusterMachine, report: Callable[[Event], None], idle_mode: IdleMode
) -> None:
    """Run until cancelled. Each name has its own task, so a slow answer does not delay the others."""
    running: set[str] = set()

    async def look_up(hostname: str) -> None:
        addresses = await _addresses_of(hostname, prefer_ipv6=":" in machine.view.myself.ip)
        report(HostnameResolved(hostname, addresses))
        running.remove(hostname)

    async with trio.open_nursery() as nursery:
        while True:
            for hostname in machine.names_to_resolve(steady_ms()) - running:
                running.add(hostname)
                nursery.start_soon(look_up, hostname)
            await trio.sleep(INTERVAL_SECONDS)
            await idle_mode.wait_for_activity(steady_ms())


async def _addresses_of(hostname: str, *, prefer_ipv6: bool) -> tuple[str, ...]:
    try:
        found = await trio.socket.getaddrinfo(hostname, 0, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError):  # UnicodeError: an invalid name
        return ()
    addresses = (str(address[0]) for *_, address in found)
    return tuple(sorted(addresses, key=lambda ip: (":" in ip) != prefer_ipv6))
