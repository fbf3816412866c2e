"""Shows a running plan to other terminals, and lets them cancel it. topology/move_progress.py says how."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from itertools import cycle

import trio

from shoal.cli.errors import CliError, ReplyError
from shoal.cli.network.client import Client, Command, connected
from shoal.cli.topology.discovery import Cluster
from shoal.cli.topology.move_progress import CANCEL_CHANNEL, RunningPlan

UPDATE_SECONDS = 0.25


@asynccontextmanager
async def announcing(
    cluster: Cluster, status: Callable[[], RunningPlan], cancel: Callable[[], Awaitable[None]]
) -> AsyncIterator[None]:
    """Announce a plan during the block, and call `cancel` if another terminal asks for that.

    A plan that ends at once is never announced. Nor is one whose user may not subscribe.
    """

    @trio.lowlevel.enable_ki_protection
    async def announce() -> None:
        for node in cycle(cluster.view.nodes):
            await trio.sleep(UPDATE_SECONDS)
            with suppress(CliError):  # the node is down, so the next one takes over
                async with connected(node.address, cluster.credentials) as link:
                    if await _update_until_cancelled(link, status):
                        await cancel()
                        await trio.sleep_forever()  # the plan stays listed until it has ended
                    return

    failure: CliError | None = None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(announce)
        try:
            yield
        except CliError as error:  # the nursery would put it into a group
            failure = error
        nursery.cancel_scope.cancel()
    if failure is not None:
        raise failure


async def _update_until_cancelled(link: Client, status: Callable[[], RunningPlan]) -> bool:
    """Keep the name of our channel current. Returns True for a cancellation, and False for a refusal."""
    channel = status().channel
    commands: list[Command] = [("SUBSCRIBE", CANCEL_CHANNEL), ("SUBSCRIBE", channel)]
    while True:
        replies = await link.call_many(commands)  # a message that has arrived takes the place of a reply
        if any(isinstance(reply, list) and reply[:1] == [b"message"] for reply in replies):
            return True
        if any(isinstance(reply, ReplyError) for reply in replies):
            return False
        await trio.sleep(UPDATE_SECONDS)
        previous = channel
        channel = status().channel
        commands = [("UNSUBSCRIBE", previous), ("SUBSCRIBE", channel)]
