"""A diskless full sync: the snapshot is encoded in slices and sent straight to the replicas.

A snapshot costs the same for one replica as for five. So replicas wait for each other
(`repl-diskless-sync-delay`) and share one. More can join until the first part is sent.

The slowest replica sets the pace, because its unsent data would have to stay in memory. A replica that reads
nothing for `repl-timeout` is disconnected, and the others continue. So is one that makes the *copies* exceed
their limit. These are the encoded keys that wait in memory, mostly because they were about to change.
"""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

from shoal.node.dataset.copies import PART_BYTES, CopyJob
from shoal.node.persistence.snapshot_encoder import SnapshotEncoder
from shoal.node.server.replication.auxiliary_fields import snapshot_fields
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.copy_limit import CopyLimit
from shoal.node.server.writes.replica import Replica
from shoal.node.server.writes.replication_stream import ReplicationStream

MIN_BYTES_PER_TURN = 3 * 1024
MAX_BYTES_PER_TURN = 32 * 1024
IDLE_BYTES_PER_TURN = 16 * 1024
"""See `turn_budget`. Encoding 16 KiB of small keys takes half a millisecond in pure Python."""

QUIET_MS = 5
"""After this time without input, the server counts as idle."""

MIN_PART_BYTES = 64 * 1024
"""The output of many turns is sent together. Tiny parts would keep a replica as busy as its primary."""
MAX_PART_BYTES = 128 * 1024
"""A part ends with the slice that reaches this size."""

_ONE_KEY = 1
"""A budget that any key uses up."""


def turn_budget(received: int, quiet_ms: int) -> int:
    """Return how many bytes to encode in a turn, given the clients' input in the previous one.

    Clients wait while a turn encodes its slice, and small slices keep that wait short. However, a busy
    server has fewer, longer turns. With a fixed size, its snapshot would take very long, while every key that
    changes early costs time and memory. So the budget grows with the input.

    An empty turn right after a busy one does not count as idle: the next command is about to arrive.
    """
    if quiet_ms > QUIET_MS:
        return IDLE_BYTES_PER_TURN
    return min(max(MIN_BYTES_PER_TURN, received), MAX_BYTES_PER_TURN)


class SnapshotOptions(NamedTuple):
    """The contents and the format of a snapshot. Replicas can share one only if they need the same."""

    with_data: bool
    with_functions: bool
    for_valkey: bool
    pads_listpacks: bool


class DisklessTransfer:
    """A snapshot taken now, and its replicas. Its size is unknown, so a random mark ends it."""

    def __init__(self, context: ServerContext, stream: ReplicationStream, options: SnapshotOptions) -> None:
        self.options = options
        self.replid = stream.history.replid
        self.offset = stream.history.offset
        self.replicas: list[Replica] = []
        self.can_be_joined = True
        end_mark = context.rng.randbytes(20).hex().encode()
        self._encoder = SnapshotEncoder.rdb(
            context.keyspace,
            snapshot_fields(context, stream),
            checksum=False,
            for_valkey=options.for_valkey,
            pads_listpacks=options.pads_listpacks,
            slots=None if options.with_data else (),
            with_functions=options.with_functions,
            end_mark=end_mark,
        )
        self._unsent = deque([b"$EOF:%b\r\n" % end_mark])
        self._unsent_bytes = len(self._unsent[0])
        self._paced_until_us: int | None = None
        """With `rdb-key-save-delay`, the time on the steady clock up to which keys have been allowed."""
        self._keys_allowed = 0
        """With `rdb-key-save-delay`, the number of keys that may be written by `_paced_until_us`."""
        self._sent_bytes = 0
        self._limit = CopyLimit(context, CopyJob.FULL_SYNC)
        context.keyspace.copies.add(self, CopyJob.FULL_SYNC)  # so that `held_bytes` counts as used memory

    def accepts(self, replica: Replica) -> bool:
        """Whether a replica can join: nothing is sent yet, and the writes since the snapshot are retained.

        The backlog does not retain them for a client that wants only the snapshot, such as a backup tool.
        """
        are_retained = any(other.next_offset is not None for other in self.replicas)
        return self.can_be_joined and (are_retained or replica.wants_snapshot_only)

    @property
    def held_bytes(self) -> int:
        """The memory of the parts that wait for the replicas, here and in their output, which they share."""
        in_output = max((replica.session.out_bytes for replica in self.replicas), default=0)
        return in_output + self._unsent_bytes + PART_BYTES * len(self._unsent) + self._encoder.held_bytes

    def over_limit(self) -> dict[Replica, str]:
        """Return the replicas to disconnect because the copies exceed their limit, each with the reason.

        These are the replicas whose output is full, or all of them if none is.
        """
        in_output = max((replica.session.out_bytes for replica in self.replicas), default=0)
        reason = self._limit.check(self.held_bytes, self._sent_bytes - in_output)
        if reason is None:
            return {}
        behind = [replica for replica in self.replicas if not replica.has_room]
        return dict.fromkeys(behind or self.replicas, reason)

    @property
    def can_advance(self) -> bool:
        return all(replica.has_room for replica in self.replicas)

    def advance(self, steady_ms: int, budget: int, key_delay_us: int) -> bool:
        """Encode and send the next part if all replicas have room. Returns True after the last part.

        `budget` is about the number of bytes to encode, and `key_delay_us` is `rdb-key-save-delay`. A key is
        *written early* if a command is about to change it before the snapshot has reached it.
        """
        if not self.can_advance:
            self._encode(0)  # only collect the keys that were written early
            return False
        if key_delay_us > 0 and not self._encoder.done:
            part = self._next_paced_part(steady_ms, key_delay_us)
        else:
            self._paced_until_us = None
            part = self._next_part(budget, 1 if self.can_be_joined else MIN_PART_BYTES)
        self._sent_bytes += len(part)
        for replica in self.replicas:
            if part:
                self.can_be_joined = False
                replica.send_snapshot_part(part)
            else:
                replica.keep_alive(steady_ms)
        if not self._encoder.done or self._unsent:
            return False
        self._limit.succeeded()
        return True

    def abort(self) -> None:
        self._encoder.stop()
        self._unsent.clear()
        self._unsent_bytes = 0

    def _encode(self, budget: int) -> None:
        """Encode about `budget` bytes.

        Keys that were written early count against the budget, so writes do not make a turn longer.
        """
        data = self._encoder.step(0)
        data += self._encoder.step(budget - len(data))
        if data:
            self._unsent.append(data)
            self._unsent_bytes += len(data)

    def _next_part(self, budget: int, min_bytes: int = 1) -> bytes:
        """Return the next bytes to send, or none while fewer than `min_bytes` are ready.

        Data that piled up while the replicas were full is sent first, one part at a time.
        """
        self._encode(budget if self._unsent_bytes < MAX_PART_BYTES else 0)
        if self._unsent_bytes < min_bytes and not self._encoder.done:
            return b""
        part = []
        size = 0
        while self._unsent and size < MAX_PART_BYTES:
            part.append(self._unsent.popleft())
            size += len(part[-1])
        self._unsent_bytes -= size
        return b"".join(part)

    def _next_paced_part(self, steady_ms: int, delay_us: int) -> bytes:
        """Return the keys that are due under `rdb-key-save-delay`.

        Keys that were written early are sent at once, but use up their delay. The total time stays the same.
        """
        encoder = self._encoder
        if self._paced_until_us is None:
            self._paced_until_us = steady_ms * 1000
            self._keys_allowed = encoder.keys_written
        due = (steady_ms * 1000 - self._paced_until_us) // delay_us
        self._paced_until_us += due * delay_us
        self._keys_allowed += due
        if encoder.keys_written >= self._keys_allowed:
            # Until the first key is written, not even the header is sent, so more replicas can still join.
            return self._next_part(0) if encoder.keys_written else b""
        parts = []
        while not encoder.done and encoder.keys_written < self._keys_allowed:
            parts.append(self._next_part(_ONE_KEY))
        return b"".join(parts)
