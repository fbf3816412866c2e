"""ACL LOG: recent denials."""

from __future__ import annotations

from collections import deque
from itertools import islice

from shoal.node.server.acl.permissions import Reason
from shoal.support.lazy_dataclasses import dataclass

MERGE_WITHIN_MS = 60_000
MERGE_CANDIDATES = 10
"""How many recent entries are searched for a duplicate."""


@dataclass(slots=True)
class LogEntry:
    """One denial, or several equal ones."""

    id: int
    reason: Reason
    context: bytes
    """toplevel, multi or lua."""
    object: bytes
    """The command, key or channel."""
    user: bytes
    client: bytes
    created_ms: int
    updated_ms: int
    count: int = 1

    def is_duplicate_of(self, other: LogEntry) -> bool:
        """Whether the two should be merged into one entry."""
        return (
            (self.reason, self.context, self.object, self.user)
            == (other.reason, other.context, other.object, other.user)
        ) and abs(self.updated_ms - other.updated_ms) <= MERGE_WITHIN_MS


class AclLog:
    """The latest entries, the newest first."""

    def __init__(self) -> None:
        self.entries: deque[LogEntry] = deque()
        self._next_id = 0

    def add(
        self,
        reason: Reason,
        context: bytes,
        subject: bytes,
        user: bytes,
        client: bytes,
        now_ms: int,
        limit: int,
    ) -> None:
        """Add an entry or merge it with a duplicate. Keep at most `limit` entries.

        `context` is toplevel, multi or lua, `subject` is the denied command, key or channel, and `client` is
        the client's line of CLIENT LIST.
        """
        new = LogEntry(self._next_id, reason, context, subject, user, client, now_ms, now_ms)
        known = next(
            (entry for entry in islice(self.entries, MERGE_CANDIDATES) if entry.is_duplicate_of(new)), None
        )
        if known is not None:
            known.count = known.count + 1
            known.updated_ms = now_ms
            known.client = client
            self.entries.remove(known)
            self.entries.appendleft(known)
            return
        self._next_id += 1
        self.entries.appendleft(new)
        while len(self.entries) > limit:
            self.entries.pop()
