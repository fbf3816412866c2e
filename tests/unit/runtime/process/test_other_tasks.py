"""What the reactor knows about the other tasks."""

from __future__ import annotations

import select
import socket

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from shoal.node.runtime.network.without_epoll import HAS_EPOLL
from shoal.node.runtime.process.other_tasks import OtherTasks
from shoal.node.server.state.statistics import Statistics

pytestmark = pytest.mark.skipif(not HAS_EPOLL, reason="only the compiled event loop asks")


def watch() -> OtherTasks:
    others = OtherTasks(Statistics(), trio.lowlevel.current_task())
    trio.lowlevel.add_instrument(others)
    return others


def is_readable(fd: int) -> bool:
    poller = select.poll()
    poller.register(fd, select.POLLIN)
    return bool(poller.poll(0))


async def test_tasks_are_idle_until_their_first_deadline(nursery, mock_clock):
    others = watch()
    nursery.start_soon(trio.sleep, 3)
    assert others.idle_seconds() == 0
    await wait_all_tasks_blocked()
    assert others.idle_seconds() == 3


async def test_the_deadline_is_read_again_only_after_a_task_has_run(nursery, mock_clock, monkeypatch):
    others, reads = watch(), []
    read = trio.lowlevel.current_statistics
    monkeypatch.setattr(trio.lowlevel, "current_statistics", lambda: reads.append(1) or read())
    nursery.start_soon(trio.sleep, 5)
    await wait_all_tasks_blocked()
    assert others.idle_seconds() == 5
    mock_clock.jump(1)
    assert (others.idle_seconds(), len(reads)) == (4, 1)
    nursery.start_soon(trio.sleep, 2)
    await wait_all_tasks_blocked()
    assert (others.idle_seconds(), len(reads)) == (2, 2)


async def test_a_busy_task_counts_wherever_it_is_in_the_batch(nursery):
    async def stay_busy() -> None:
        while True:
            await trio.lowlevel.checkpoint()

    others = watch()
    nursery.start_soon(stay_busy)
    for _ in range(50):
        await trio.lowlevel.checkpoint()
        assert others.idle_seconds() == 0


@pytest.mark.parametrize("source", ["socket", "thread"])
async def test_work_from_outside_makes_the_wakeup_descriptor_readable(nursery, source):
    others = watch()
    assert others.wakeup_fd is not None, "this version of trio keeps its epoll object elsewhere"
    ours, theirs = socket.socketpair()
    with ours, theirs:
        nursery.start_soon(trio.lowlevel.wait_readable, theirs)
        await wait_all_tasks_blocked()
        assert not is_readable(others.wakeup_fd)
        if source == "socket":
            ours.send(b"x")
        else:
            trio.lowlevel.current_trio_token().run_sync_soon(ours.send, b"x")
        assert is_readable(others.wakeup_fd)
        await wait_all_tasks_blocked()
