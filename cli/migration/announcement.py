"""Shows a running plan to other terminals, and lets them cancel it. topology/move_progress.py says how."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from itertools import cycle

import trio

from shoal.cli.errors import CliError, MoveCancelledError, ReplyError
from shoal.cli.network.client import Client, Command, connected
from shoal.cli.network.replies import Reply
from shoal.cli.topology.discovery import Cluster
from shoal.cli.topology.move_progress import CANCEL_CHANNEL, Progress, RunningPlan
from shoal.cluster.plans import Move

UPDATE_SECONDS = 0.25
_WITHDRAW_SECONDS = 2


class Announcement:
    """What other terminals see of a plan, and whether one has cancelled it. It spans all of its stages."""

    def __init__(self, slots: int) -> None:
        self.status: Callable[[], RunningPlan] = lambda: RunningPlan(0, slots, Progress(0, 0, None), 0)
        self.stop_stage: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint
        """Ends the latest stage, if that still runs."""
        self.is_cancelled = False
        self._is_listed = False
        self._plan_ended = trio.Event()
        self._withdrawn = trio.Event()

    def raise_if_cancelled(self) -> None:
        if self.is_cancelled:
            raise MoveCancelledError("Another client has cancelled the move. No further step was begun.")

    @trio.lowlevel.enable_ki_protection
    async def publish(self, cluster: Cluster) -> None:
        """Keep the plan listed on a node until it has ended."""
        for node in cycle(cluster.view.nodes):
            if await self._ends_before_update():
                break
            with suppress(CliError):  # the node is down, so the next one takes over
                async with connected(node.address, cluster.credentials) as link:
                    self._is_listed = True
                    self.is_cancelled = await self._update_until_cancelled(link)
                    if self.is_cancelled:
                        await self.stop_stage()
                        await self._plan_ended.wait()
                    break
        self._withdrawn.set()

    async def withdraw(self) -> None:
        """End the announcement. Afterwards, `is_cancelled` covers every request that a node has delivered."""
        self._plan_ended.set()
        if self._is_listed:
            with trio.move_on_after(_WITHDRAW_SECONDS):
                await self._withdrawn.wait()

    async def _update_until_cancelled(self, link: Client) -> bool:
        """Keep the name of our channel current. Returns False after a refusal, or at the end of the plan."""
        channel = self.status().channel
        commands: list[Command] = [("SUBSCRIBE", CANCEL_CHANNEL), ("SUBSCRIBE", channel)]
        while True:
            replies = await link.call_many(commands)
            if _has_message(replies):
                return True
            if any(isinstance(reply, ReplyError) for reply in replies):
                return False
            if await self._ends_before_update():
                return _has_message(await link.call_many([("UNSUBSCRIBE", CANCEL_CHANNEL)]))
            previous = channel
            channel = self.status().channel
            commands = [("UNSUBSCRIBE", previous), ("SUBSCRIBE", channel)]

    async def _ends_before_update(self) -> bool:
        with trio.move_on_after(UPDATE_SECONDS):
            await self._plan_ended.wait()
        return self._plan_ended.is_set()


def _has_message(replies: Sequence[Reply]) -> bool:
    """A message that has arrived takes the place of a reply."""
    return any(isinstance(reply, list) and reply[:1] == [b"message"] for reply in replies)


@asynccontextmanager
async def announcing(cluster: Cluster, moves: Sequence[Move]) -> AsyncIterator[Announcement]:
    """Announce a plan during the block. Raises MoveCancelledError if another terminal has cancelled it.

    That holds even if no slot is left, because the command may have further steps.
    A plan that ends at once is never announced. Nor is one whose user may not subscribe.
    """
    announcement = Announcement(sum(len(move.slots) for move in moves))
    failure: CliError | None = None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(announcement.publish, cluster)
        try:
            yield announcement
            await announcement.withdraw()
            announcement.raise_if_cancelled()
        except CliError as error:  # the nursery would put it into a group
            failure = error
        nursery.cancel_scope.cancel()
    if failure is not None:
        raise failure
