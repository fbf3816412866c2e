"""Decides which node accepts on the shared port: of those that run, the one with the lowest rank.

The nodes append their ranks to one file, and the system says which processes run. So a kill or a pause counts
at once, whoever has caused it, and the cluster need not agree on anything.
"""

from __future__ import annotations

import os
from contextlib import suppress

from shoal.support.processes import running_since

Rank = tuple[int, ...]


class Roster:
    """The ranks of the nodes that share a port, in a file of records "[pid start rank...]"."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._myself = os.getpid(), running_since(os.getpid()) or 0
        self._ranks: dict[tuple[int, int], Rank] = {}
        """By the pid and the start of a process, because pids are reused."""
        self._offset = 0
        """How much of the file has been read."""

    def enter(self, rank: Rank) -> None:
        """Publish this node's rank, if it has changed.

        On a full disk, the old rank stays, so that all nodes still see the same order.
        """
        self._read()
        if self._ranks.get(self._myself) != rank:
            with suppress(OSError):
                os.write(self._descriptor, f"[{' '.join(map(str, (*self._myself, *rank)))}]".encode())

    def is_my_turn(self) -> bool:
        """Whether no process with a lower rank is running. A paused one does not count."""
        self._read()
        for pid, started in sorted(self._ranks, key=self._ranks.__getitem__):
            if (pid, started) == self._myself:
                break
            if running_since(pid) == started:
                return False
        return True

    def has_lowest_rank(self) -> bool:
        """Whether no process has a lower rank than this one. Processes that have ended count too."""
        self._read()
        return self._ranks.get(self._myself) == min(self._ranks.values(), default=None)

    def _read(self) -> None:
        """Read the new records into `_ranks`. The brackets tell a whole record from a truncated one."""
        unread = os.fstat(self._descriptor).st_size - self._offset
        for record in os.pread(self._descriptor, unread, self._offset).split(b"]")[:-1]:
            self._offset += len(record) + 1
            pid, started, *rank = map(int, record.rpartition(b"[")[2].split())
            self._ranks[pid, started] = tuple(rank)
