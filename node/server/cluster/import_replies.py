"""Holds a target's replies to MIGRATE until its replicas have the keys.

How it arises: the source deletes a key as soon as the target has answered, and replication is asynchronous.
Why it matters: a failover of the target would lose the key, however old it is.
The rule: the replies wait for the same replicas as an atomic migration does. The connection's next commands
still run, so a pipeline of keys needs one acknowledgment. A demoted target closes the connection instead.
Why it ends: a replica that misses the timeout is *lagging*. No reply waits for it until it has acknowledged
the keys that it missed. So a broken replica delays a reshard once.

The reply to SETSLOT IMPORTING waits in the same way. Otherwise this node's claim of the slot could reach a
replica on the cluster bus before the replication stream has brought the mark. That replica cannot tell
whether it lacks keys, and would not take over (`cluster/health/data_age.py`).

Durable mode holds all replies, and needs none of this.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, NamedTuple

from shoal.cluster.effects import Level
from shoal.node.server.state.client_state import BlockReason
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session

if TYPE_CHECKING:
    from shoal.node.server.cluster.migration.journal import Journal, Position

MAX_WAIT_MS = 750
"""Less than MIGRATE's default timeout, so that a broken replica does not make it fail."""
MAX_SETSLOT_WAIT_MS = 2000
"""As in Valkey."""


class _Batch(NamedTuple):
    """The replies of one turn, and the position in the replication stream that they wait for."""

    output: list[bytes]
    position: Position
    deadline_ms: int


class ImportReplies:
    """The held output of MIGRATE's connections. It stays in `Session.out_bytes`, so limits apply to it."""

    journal: Journal
    """Exists once the node has joined its cluster."""

    def __init__(self, context: ServerContext) -> None:
        self._context = context
        self.held: dict[Session, deque[_Batch]] = {}
        """Oldest first. While this has an entry, each turn must end with `sort_output`."""
        self._wait_ms: dict[Session, int] = {}
        """The connections whose next output begins a batch, and how long that may wait."""
        self.lagging: dict[str, Position] = {}
        """By node ID: the position that a replica has not acknowledged in time."""

    def hold(self, session: Session) -> None:
        """Make the reply to the running RESTORE wait, if this node has replicas in a cluster."""
        # A Redis source is silent during MIGRATE, and must not be taken for failed.
        self._hold(session, min(MAX_WAIT_MS, self._context.config.cluster_node_timeout // 2))

    def hold_setslot(self, session: Session) -> None:
        """Make the reply to SETSLOT IMPORTING wait until the replicas have the mark."""
        self._hold(session, MAX_SETSLOT_WAIT_MS)

    def _hold(self, session: Session, wait_ms: int) -> None:
        """Make the session's next output wait, unless there is no replica or durable mode holds it anyway."""
        cluster = self._context.cluster
        if cluster is not None and cluster.view.myself.replicas and not self._context.gates.is_durable:
            self._wait_ms[session] = wait_ms
            self.held.setdefault(session, deque())

    def sort_output(self) -> None:
        """Hold the new replies of these connections, and release those that need not wait any longer.

        This runs in each turn of the event loop, before the runtime sends the output of the sessions in
        `outgoing`.
        """
        for node_id, position in list(self.lagging.items()):
            if node_id not in self.journal.replicas_behind(position):
                del self.lagging[node_id]
        for session, batches in list(self.held.items()):
            self._take_output(session, batches)
            while batches and not self._awaited_replicas(batches[0]):
                self._release(session, batches.popleft())
            if not batches and session not in self._wait_ms:
                del self.held[session]

    def _take_output(self, session: Session, batches: deque[_Batch]) -> None:
        """Move the session's output of this turn into a new batch if it must wait, or else the last one.

        A later reply that needs no acknowledgment must still not overtake a held one.
        """
        if session.out:
            if session in self._wait_ms:
                batches.append(self._begin_batch(self._wait_ms[session]))
            batches[-1].output.extend(session.out)
            session.out = []
            outgoing = self._context.outgoing
            outgoing[:] = [other for other in outgoing if other is not session]
        is_decoding = session.blocked is not None and session.blocked.reason is BlockReason.STEPS
        if not is_decoding:  # a large value takes several turns
            self._wait_ms.pop(session, None)

    def _begin_batch(self, wait_ms: int) -> _Batch:
        """Ask the replicas for an acknowledgment, and return an empty batch that waits for it."""
        return _Batch([], self.journal.request_acks(), self._context.keyspace.steady_ms + wait_ms)

    def _awaited_replicas(self, batch: _Batch) -> list[str]:
        """Return the IDs of the replicas that the batch still waits for. Lagging ones are left out."""
        return [each for each in self.journal.replicas_behind(batch.position) if each not in self.lagging]

    def _release(self, session: Session, batch: _Batch) -> None:
        """Give a batch's replies back to the session, so that this turn sends them."""
        if not session.out:
            self._context.outgoing.append(session)
        session.out += batch.output
        session.skips_confirmation = False  # durable mode may have been turned on, and has not seen these
        if session.closing:
            self._context.closing.append(session)
        elif session.has_input:
            self._context.run_later(session)  # it may have stopped because of its unsent output

    def next_deadline_ms(self) -> int | None:
        """Return the monotonic time at which `time_out` is due, or None if no reply is held."""
        return min((batches[0].deadline_ms for batches in self.held.values() if batches), default=None)

    def time_out(self) -> None:
        """Stop waiting for the replicas that have missed a deadline."""
        for batches in self.held.values():
            if batches and batches[0].deadline_ms <= self._context.keyspace.steady_ms:
                for node_id in self._awaited_replicas(batches[0]):
                    self.lagging[node_id] = batches[0].position
                    self._context.log(
                        Level.WARNING,
                        f"Replica {node_id} has not acknowledged an import in time. "
                        "Keys are accepted without it until it catches up.",
                    )

    def step_down(self) -> None:
        """Close the waiting connections, so that their sources keep keys which the successor may lack."""
        for session in list(self.held):
            self._context.drop(session)
        self.held.clear()
        self._wait_ms.clear()
        self.lagging.clear()
