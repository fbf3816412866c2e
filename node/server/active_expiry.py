"""Deletes expired keys and hash fields in the background.

An access detects an expired key by itself. This cycle is for keys that nobody accesses. It deletes a bounded
number per turn, so that a million keys with the same expiry do not stall clients. The cycle also frees
discarded keys (`lazy_free.py`).
"""

from __future__ import annotations

from shoal.node.dataset.expiry.field_expiry import expire_due_fields
from shoal.node.dataset.expiry_mode import ExpiryMode
from shoal.node.server.context import ServerContext
from shoal.node.server.lazy_free import free_discarded
from shoal.node.server.monitoring.command_timing import CommandTimer
from shoal.node.server.propagation import Propagation

EXPIRE_EVERY_MS = 20

EXPIRED_KEYS_PER_TURN = 100


class ActiveExpiry:
    """The active expire cycle. `next_ms` is when it is due."""

    def __init__(self, context: ServerContext, propagation: Propagation, timer: CommandTimer) -> None:
        self._context = context
        self._propagation = propagation
        self._timer = timer
        self.next_ms = 0
        self.saw_expiries = False
        """Whether any key or field had an expiry in the last cycle."""
        self.is_on = True
        """Tests turn it off with DEBUG SET-ACTIVE-EXPIRE."""

    @property
    def is_behind(self) -> bool:
        """Whether the last cycle left work behind."""
        return self.next_ms <= self._context.keyspace.steady_ms

    def run(self, steady_ms: int) -> None:
        """Delete one batch of expired keys and fields from each database."""
        self.next_ms = steady_ms + EXPIRE_EVERY_MS
        keyspace = self._context.keyspace
        if keyspace.discarded and free_discarded(keyspace, self._timer.clock_ns):
            self.next_ms = steady_ms
        if not self.is_on:
            return
        if keyspace.local_expiries and not self._context.gates.is_primary:
            keyspace.expire_local_keys(EXPIRED_KEYS_PER_TURN)
            self._propagation.propagate_each()
        if keyspace.expiry_mode is not ExpiryMode.DELETE:
            return
        began_ns = self._timer.clock_ns()
        self.saw_expiries = False
        for database in keyspace.databases:
            if database.store.expiry_count:
                self._record_batch(database.expire_due(EXPIRED_KEYS_PER_TURN), steady_ms)
            if database.expiring_hashes.count:
                self._record_batch(expire_due_fields(database, EXPIRED_KEYS_PER_TURN), steady_ms)
        self._propagation.propagate_each()
        self._timer.record_spike("expire-cycle", began_ns)

    def _record_batch(self, deleted: int, steady_ms: int) -> None:
        self.saw_expiries = True
        if deleted >= EXPIRED_KEYS_PER_TURN:
            self.next_ms = steady_ms
