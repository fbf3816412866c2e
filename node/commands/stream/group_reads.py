"""XREADGROUP on one stream: the consumer's pending entries, idle entries to claim, and new entries.

Replicas get the resulting state instead of the command: an XCLAIM for each new or claimed entry, and an
XGROUP SETID for the group's position (`deliveries.py`).
"""

from __future__ import annotations

from itertools import islice

from shoal.node.commands.call import Call
from shoal.node.commands.stream.deliveries import (
    propagate_claim,
    propagate_consumer,
    propagate_group,
    seen_consumer,
)
from shoal.node.commands.stream.ranges import format_entries
from shoal.node.commands.stream.read_options import NEW_ENTRIES, ReadRequest
from shoal.node.dataset.types.stream_ids import format_id
from shoal.node.dataset.types.streams import Entry, Stream
from shoal.node.resp.replies import NULL_ARRAY, Reply


class GroupRead:
    """One consumer's read of one stream. Creates the consumer even if it receives nothing."""

    __slots__ = ("_call", "_consumer", "_group", "_is_new", "_key", "_request", "_stream")

    def __init__(self, call: Call, request: ReadRequest, key: bytes, stream: Stream) -> None:
        self._call = call
        self._request = request
        self._key = key
        self._stream = stream
        self._group = group = stream.groups[request.group]
        self._is_new = request.consumer not in group.consumers
        self._consumer = seen_consumer(call, key, group, request.consumer)

    def entries(self, after: int) -> list[Reply] | None:
        """Deliver new entries for `>`, or else the consumer's pending ones after this id.

        Returns None if the stream is left out of the reply.
        """
        call = self._call
        request = self._request
        group = self._group
        last_id = group.last_id
        found = (self._claimed_and_new() or None) if after == NEW_ENTRIES else self._history(after)
        if self._is_new:
            propagate_consumer(call, self._key, request.group, self._consumer)
        if group.last_id != last_id:
            propagate_group(call, self._key, request.group, group)
        return found

    def _claimed_and_new(self) -> list[Reply]:
        """Deliver up to COUNT entries. With CLAIM, idle ones come first, and each has two more numbers."""
        count = self._request.count
        min_idle_ms = self._request.min_idle_ms
        if min_idle_ms is None:
            return format_entries(self._new(count))
        found = self._claimed(min_idle_ms)
        for entry_id, pairs in self._new(None if count is None else count - len(found)):
            found.append([format_id(entry_id), pairs, 0, 0])  # no idle time, and no earlier delivery
        return found

    def _claimed(self, min_idle_ms: int) -> list[Reply]:
        """Claim the longest idle entries. Each comes with its idle time and delivery count up to now."""
        now_ms = self._call.now_ms
        group = self._group
        # `get` returns None for a pending entry that was deleted from the stream, so it is skipped.
        idle = filter(None, map(self._stream.get, group.by_delivery(until_ms=now_ms - min_idle_ms)))
        found: list[Reply] = []
        for entry_id, pairs in list(islice(idle, self._request.count)):
            pending = group.pending[entry_id]
            found.append([format_id(entry_id), pairs, now_ms - pending.delivered_ms, pending.deliveries])
            self._deliver(entry_id, pending.next_count)
        return found

    def _new(self, count: int | None) -> list[Entry]:
        """Deliver up to `count` entries after the group's last id. Without NOACK, they become pending."""
        stream = self._stream
        group = self._group
        if stream.last_id <= group.last_id:
            return []
        entries = stream.read(group.last_id + 1, count=count)
        if entries and self._request.no_ack:
            stream.deliver_all(group, [entry_id for entry_id, _ in entries])
            return entries
        for entry_id, _ in entries:
            stream.deliver(group, entry_id)  # advances the group's last id and its count of entries read
            self._deliver(entry_id, 1)
        return entries

    def _deliver(self, entry_id: int, deliveries: int) -> None:
        """Make an entry pending for the consumer with this delivery count, and propagate that."""
        call = self._call
        self._consumer.active_ms = now_ms = call.now_ms
        pending = self._group.deliver(entry_id, self._consumer, now_ms)
        pending.deliveries = deliveries
        propagate_claim(call, self._key, self._request.group, self._group, entry_id, pending)

    def _history(self, after: int) -> list[Reply]:
        """Deliver the consumer's pending entries after an id again; a deleted entry has null for fields."""
        call = self._call
        consumer = self._consumer
        # The new delivery times and counts are not propagated.
        call.db.changed_unwatched(self._key)  # counts as a write, but does not trigger WATCH
        found: list[Reply] = []
        for entry_id in list(islice(consumer.pending.irange(minimum=after + 1), self._request.count)):
            entry = self._stream.get(entry_id)
            if entry is None:
                found.append([format_id(entry_id), NULL_ARRAY])
            else:
                pending = self._group.deliver(entry_id, consumer, call.now_ms)
                pending.deliveries = pending.next_count
                found += format_entries((entry,))
        return found
