"""One node under a supervisor, which keeps it running whenever the schedule allows that."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from tests.bench.schedules.testbed import Command, Connection, Host, OnReplies, Testbed

KILL_AFTER_MS = 5000
"""A node may refuse to stop, as when it cannot save."""
RETRY_AFTER_MS = 1000
"""A node that keeps exiting by itself is started this often."""
SLOWEST_START_MS = 800
"""With a slower start, a brief absence could reach the node timeout."""


class FellBehindError(Exception):
    """The machine was too busy to keep the schedule's times, so the run says nothing."""


class Node:
    """`note` gets whatever happens that the schedule does not say."""

    def __init__(self, name: str, host: Host, testbed: Testbed, note: Callable[[str], None]) -> None:
        self.name, self.host = name, host
        self._testbed, self._note = testbed, note
        self.is_running = False
        self.is_starting = False
        """Whether it runs, but has not replied yet."""
        self.started_ms = -RETRY_AFTER_MS
        self.backup: Any = None
        """A copy that replaces the folder before the next start."""
        self._holds = 0
        """The number of events that forbid a start."""
        self._disk_faults = 0
        self._ended_ms: int | None = None
        """When the running process was told to end."""
        self._earliest_start_ms = 0
        self._is_overdue = False
        self._idle: list[Connection] = []

    def stop(self) -> None:
        self._end(self.host.terminate)

    def kill(self) -> None:
        self._end(self.host.kill)

    def _end(self, send_signal: Callable[[], None]) -> None:
        self._holds += 1
        self.is_starting = False
        if self.is_running and self.host.is_alive:
            self._ended_ms = self._testbed.now_ms
            send_signal()

    def allow_start(self) -> None:
        self._holds -= 1
        self._is_overdue = self._ended_ms is not None and self.host.is_alive

    def fail_disk(self) -> None:
        self._disk_faults += 1
        self.host.fail_disk()

    def heal_disk(self) -> None:
        self._disk_faults -= 1
        if not self._disk_faults:
            self.host.heal_disk()

    def supervise(self) -> None:
        now_ms = self._testbed.now_ms
        if self.is_running and not self.host.is_alive:
            self._notice_exit()
        if not self.is_running:
            if not (self._holds or self._disk_faults) and now_ms >= self._earliest_start_ms:
                self._start(now_ms)
        elif self._ended_ms is not None and now_ms >= self._ended_ms + KILL_AFTER_MS:
            self._note(f"{self.name} does not stop, and is killed")
            self._ended_ms = now_ms
            self.host.kill()
        elif self.is_starting:
            self.exchange([("PING",)], self._notice_reply, SLOWEST_START_MS)

    def _notice_exit(self) -> None:
        if self._ended_ms is None:
            self._note(f"{self.name} has exited by itself")
            self._earliest_start_ms = self.started_ms + RETRY_AFTER_MS
        elif self._is_overdue:
            self._note(f"{self.name} starts late, because its stop took until now")
        self.is_running = self.is_starting = self._is_overdue = False
        self._ended_ms = None

    def _start(self, now_ms: int) -> None:
        if self.backup is not None:
            self.host.replace_folder(self.backup)
            self.backup = None
        self._idle.clear()
        self.is_running = self.is_starting = True
        self.started_ms = now_ms
        self.host.start()

    def _notice_reply(self, replies: list[Any]) -> None:
        if replies == ["PONG"]:
            self.is_starting = False

    def check_start(self) -> None:
        if self.is_starting and self._testbed.now_ms > self.started_ms + SLOWEST_START_MS:
            raise FellBehindError(f"{self.name} has not started within {SLOWEST_START_MS} ms")

    def exchange(self, commands: Sequence[Command], then: OnReplies, timeout_ms: int) -> None:
        """Like `Connection.exchange`, on a connection that nothing else is waiting on."""
        connection = self._idle.pop() if self._idle else self.host.connect()

        def finish(replies: list[Any]) -> None:
            if len(replies) == len(commands):
                self._idle.append(connection)
            then(replies)

        connection.exchange(commands, finish, timeout_ms)


def ask_each(
    nodes: Sequence[Node],
    commands: Sequence[Command],
    then: Callable[[dict[str, list[Any]]], None],
    timeout_ms: int,
) -> None:
    """Call `then` with the replies of each node, by name."""
    results: dict[str, list[Any]] = {}

    def collect(name: str, replies: list[Any]) -> None:
        results[name] = replies
        if len(results) == len(nodes):
            then(results)

    for node in nodes:
        node.exchange(commands, partial(collect, node.name), timeout_ms)
    if not nodes:
        then(results)
