"""`--self-managing`: keep one node alive for the whole round, so that its leaks add up, and measure it."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from shoal.cli.network.client import connected
from shoal.cli.topology.discovery import expect_text
from shoal.cli.topology.info_fields import parse_info
from shoal.cli.topology.views import Topology
from shoal.cli.torture.faults import prepare
from shoal.cli.torture.footprints import Footprint
from shoal.cli.torture.options import FaultKind
from shoal.cli.torture.plan import Fault
from shoal.cli.torture.testbed import NO_LOGIN, Node, Testbed
from shoal.cluster.slots import key_slot


def divert(testbed: Testbed, view: Topology, fault: Fault, spared: Node) -> Fault:
    """Return a variant of the fault that does not kill the spared node.

    A fault that would kill the spared node hits another shard in use, or else becomes a pause.
    """
    for slot in (fault.slot, *map(key_slot, testbed.settings.tags)):
        diverted = replace(fault, slot=slot)
        if prepare(testbed, view, diverted).kills is not spared:
            return diverted
    return replace(fault, kind=FaultKind.PAUSE)


async def measure(node: Node, view: Topology, now: float) -> Footprint:
    """Read the node's memory and descriptors after a fault, for the check for leaks."""
    async with connected(node.address, NO_LOGIN) as link:
        info = parse_info(expect_text(await link.call("INFO", "server", "memory")))
    (live,) = (each for each in view.nodes if each.entry.port == node.announced.port)
    if live.entry.slot_bits:
        role = "primary"
    elif live.is_primary:
        role = "spare"
    else:
        role = "replica"
    return Footprint(
        time=round(now, 3),
        role=role,
        resident_bytes=int(info["used_memory_rss"]),
        data_bytes=int(info["used_memory_dataset"]) + int(info["mem_replication_backlog"]),
        descriptors=_count_descriptors(int(info["process_id"])),
    )


def _count_descriptors(pid: int) -> int | None:
    try:
        return len(list(Path(f"/proc/{pid}/fd").iterdir()))
    except OSError:
        return None
