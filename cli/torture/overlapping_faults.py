"""Faults that hit several nodes of a shard at once, to test who may take over in durable mode.

A single fault leaves the replicas level, so any of them is a good successor. Each fault here leaves a node
that lacks acknowledged writes as the only candidate, for long enough to win an election. The shard must wait.

They stay within the guarantee: one node with all acknowledged writes is only paused, so it keeps its memory.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import trio

from shoal.cli.local.state import CONFIG_FILE
from shoal.cli.network.client import Client, connected, open_links
from shoal.cli.topology.discovery import expect_text
from shoal.cli.topology.info_fields import parse_info
from shoal.cli.topology.readiness import wait_until
from shoal.cli.torture.testbed import NO_LOGIN, Node, Testbed

_LAG_SECONDS = 1.0
"""How long the clients write before the primary fails, while a replica receives nothing."""


async def wait_for_members(shard: Sequence[Node], seconds: float) -> None:
    """Wait, for at most `seconds`, until all the shard's nodes count for durable write quorums.

    A replica confirms no write before it is a member, which may be a second after its sync.
    """
    with trio.move_on_after(seconds):
        async with open_links([node.address for node in shard], NO_LOGIN) as links:
            await wait_until(links, lambda state: int(state.get("durable_members", len(shard))) >= len(shard))


async def lagging_replica(testbed: Testbed, primary: Node, replicas: Sequence[Node], seconds: float) -> None:
    """Kill the primary while the first replica lags and the others are paused."""
    lagging, *current = replicas
    with _cut_off(testbed, primary, [lagging]):
        await trio.sleep(_LAG_SECONDS)
        with _paused(current):
            await testbed.kill(primary)
            await trio.sleep(seconds)
    await testbed.start([primary])


async def stale_replica(testbed: Testbed, primary: Node, replicas: Sequence[Node], seconds: float) -> None:
    """Restart the confirming replica without the end of its AOF, as after a power failure."""
    replica = replicas[0]
    async with connected(replica.address, NO_LOGIN) as link:
        is_all_synced = await link.call("CONFIG", "GET", "appendfsync") == [b"appendfsync", b"always"]
        with trio.move_on_after(seconds):  # just after a full sync, the file to cut does not exist yet
            while await _is_rewriting(link):  # noqa: ASYNC110
                await trio.sleep(0.05)
    sizes: dict[Path, int] = {}
    with suppress(FileNotFoundError):  # a rewrite has just replaced the file
        sizes = {path: path.stat().st_size for path in _last_aof_file(replica)}

    def lose_recent_writes() -> None:
        (replica.node_dir / f"{CONFIG_FILE}.boot").unlink(missing_ok=True)  # a power failure voids this note
        for path in _last_aof_file(replica):
            if path in sizes and not is_all_synced:
                os.truncate(path, sizes[path])

    await _damage_confirming_replica(testbed, primary, replicas, seconds, lose_recent_writes)


async def empty_replica(testbed: Testbed, primary: Node, replicas: Sequence[Node], seconds: float) -> None:
    """Restart the confirming replica without its data."""
    await _damage_confirming_replica(testbed, primary, replicas, seconds, replicas[0].delete_data)


async def empty_primary(testbed: Testbed, primary: Node, replicas: Sequence[Node], seconds: float) -> None:
    """Restart the primary without its data while its replicas are paused."""
    with _paused(replicas):
        await _restart(testbed, primary, primary.delete_data)
        await trio.sleep(seconds)


async def _damage_confirming_replica(
    testbed: Testbed, primary: Node, replicas: Sequence[Node], seconds: float, damage: Callable[[], None]
) -> None:
    """Let only the first replica confirm writes. Then pause the primary, and restart that replica."""
    confirming, *lagging = replicas
    with _cut_off(testbed, primary, lagging):
        await trio.sleep(_LAG_SECONDS)
        with _paused([primary]):
            await _restart(testbed, confirming, damage)
            await trio.sleep(seconds)


async def _restart(testbed: Testbed, node: Node, damage: Callable[[], None]) -> None:
    await testbed.kill(node)
    damage()
    await testbed.start([node])


async def _is_rewriting(link: Client) -> bool:
    info = parse_info(expect_text(await link.call("INFO", "persistence")))
    return "1" in (info.get("aof_rewrite_in_progress"), info.get("aof_rewrite_scheduled"))


def _last_aof_file(node: Node) -> list[Path]:
    """The file that the node appends to, if it has one. The names differ only in their number."""
    return sorted(node.node_dir.glob("*/*.incr.aof"), key=lambda path: (len(path.name), path.name))[-1:]


@contextmanager
def _paused(nodes: Sequence[Node]) -> Iterator[None]:
    for node in nodes:
        node.set_paused(True)
    try:
        yield
    finally:
        for node in nodes:
            node.set_paused(False)


@contextmanager
def _cut_off(testbed: Testbed, primary: Node, replicas: Sequence[Node]) -> Iterator[None]:
    """Block traffic from a primary to these replicas within the block.

    The block must outlast the primary's failure, because healing delivers the bytes that were held.
    """
    testbed.network.cut((primary.source_ip, replica.source_ip) for replica in replicas)
    try:
        yield
    finally:
        testbed.network.heal()
