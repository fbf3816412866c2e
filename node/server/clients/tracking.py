"""Client-side caching (CLIENT TRACKING): sends invalidations for keys that clients may have cached.

In the default mode, a table maps each key to the clients that read it. When the key changes, they get one
invalidation and the entry is removed. It is sent at once, unless the client's own command made the change.
Then it follows the reply, since a push inside EXEC's array would look like an element.

In BCAST mode, reads are not recorded. At the end of each turn, the client gets one message for each of its
prefixes, with all changed keys that match.

The table holds client IDs. Removing a departed client would cost as much as all its reads, so stale IDs stay
and are skipped. While no client tracks, the table is empty. Only the keys in the table, and those with a
BCAST prefix, are observed.

Source: Redis's "Client-side caching reference" page.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

from shoal.node.commands.spec import Flag
from shoal.node.dataset.observers import ALL_CHANGES, Change, KeyEvent, KeyObserver, ObservedDatabase
from shoal.node.dataset.structures.table import Table
from shoal.node.resp.replies import Push
from shoal.node.server.clients.client_eviction import ClientEviction
from shoal.node.server.state.client_state import Invalidation, Tracker
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session

EVICTED_AT_ONCE = 1000
"""The most keys that one call of `limit_table` removes."""

_READONLY, _PUBSUB = int(Flag.READONLY), int(Flag.PUBSUB)


class Tracking(KeyObserver):
    """The tracking table and the BCAST prefixes of one server."""

    changes = ALL_CHANGES - {Change.BOOKKEEPING, Change.LOADED}

    def __init__(self, context: ServerContext, client_eviction: ClientEviction) -> None:
        self._context, self._config = context, context.config
        self._client_eviction = client_eviction
        self._sessions: dict[Tracker, Session] = {}
        self.trackers: dict[int, Tracker] = {}
        """Keyed by client ID."""
        self.items = 0
        """The number of (key, client) pairs in the table."""
        self.running: Session | None = None
        """The client whose command is running. It may be None unless that client tracks."""
        self._holders: Table[set[int] | frozenset[int]] = Table()
        """The IDs of the clients that have read each key since it last changed."""
        self._broadcasts: dict[bytes, dict[Tracker, None]] = {}
        """The clients of each BCAST prefix."""
        self._prefix_lengths: Counter[int] = Counter()
        self.to_broadcast: dict[bytes, dict[bytes, Session | None]] = {}
        """For each prefix, the keys that have changed in this turn, with their last writer."""

    @property
    def key_count(self) -> int:
        """The number of keys in the table."""
        return len(self._holders)

    @property
    def prefix_count(self) -> int:
        """The number of BCAST prefixes."""
        return len(self._broadcasts)

    def _subscribe(self) -> None:
        """As in Redis, a client gets an invalidation before the keyspace notification of the same write."""
        self.prefixes, self.exact_keys = self._broadcasts, self._holders
        if self.trackers:
            self._context.keyspace.observers.add(self, first=True)
        else:
            self._context.keyspace.observers.discard(self)

    # --- clients -----------------------------------------------------------------------------------

    def begin(self, session: Session) -> Tracker:
        """Turn tracking on for a client, unless it is on already."""
        if session.tracker is None:
            session.tracker = self.trackers[session.id] = Tracker(session.id)
            self._sessions[session.tracker] = session
            if len(self.trackers) == 1:
                self._subscribe()
        return session.tracker

    def redirect(self, tracker: Tracker, target: Session | None) -> None:
        """Send the client's invalidations to `target`, or to the client itself if that is None."""
        tracker.redirect = target.id if target is not None else 0
        tracker.is_broken = False
        if target is not None:
            target.is_redirect_target = True

    def broadcast_to(self, tracker: Tracker, prefixes: Iterable[bytes]) -> None:
        """Add BCAST prefixes for a client."""
        if tracker.prefixes is None:
            tracker.prefixes = set()
        for prefix in prefixes:
            tracker.prefixes.add(prefix)
            self._prefix_lengths[len(prefix)] += prefix not in self._broadcasts
            self._broadcasts.setdefault(prefix, {})[tracker] = None
        self._subscribe()

    def end(self, session: Session) -> None:
        """Turn tracking off for a client."""
        tracker = self.trackers.pop(session.id, None)
        if tracker is None:
            return
        session.tracker = None
        del self._sessions[tracker]
        for prefix in tracker.prefixes or ():
            del self._broadcasts[prefix][tracker]
            if not self._broadcasts[prefix]:
                del self._broadcasts[prefix]
                self.to_broadcast.pop(prefix, None)
                self._prefix_lengths -= Counter([len(prefix)])
        if not self.trackers:
            self._forget_keys()
        elif tracker.prefixes:
            self._subscribe()

    # --- reads -------------------------------------------------------------------------------------

    def command_ran(self, tracker: Tracker, entry: CommandEntry, argv: Sequence[bytes]) -> None:
        """Track the keys that a command of the client, or of its script, has read."""
        if not tracker.remembers or not entry.flag_bits & _READONLY:
            return
        if entry.script_at or entry.flag_bits & _PUBSUB:
            return
        for position in entry.spec.key_positions(argv):
            self.remember(tracker, argv[position])

    def remember(self, tracker: Tracker, key: bytes) -> None:
        holders = self._holders.get(key)
        if holders is None:
            self._holders.put(key, tracker.alone)
            self.items += 1
            if 0 < self._config.tracking_table_max_keys < len(self._holders):
                self.limit_table()
        elif tracker.client_id not in holders:
            self.items += 1
            if isinstance(holders, set):
                holders.add(tracker.client_id)
            else:
                self._holders.put(key, {tracker.client_id, *holders})

    def limit_table(self) -> None:
        """Invalidate random keys while the table exceeds `tracking-table-max-keys`."""
        limit = self._config.tracking_table_max_keys
        if not limit:
            return
        for _ in range(min(len(self._holders) - limit, EVICTED_AT_ONCE)):
            self._invalidate(self._holders.random_key(self._context.rng), None)

    # --- writes ------------------------------------------------------------------------------------

    def key_changed(self, event: KeyEvent) -> None:
        key, writer = event.key, self.running if event.change is Change.WRITTEN else None
        for length in self._prefix_lengths:
            if key[:length] in self._broadcasts:
                self.to_broadcast.setdefault(key[:length], {})[key] = writer
        if key in self._holders:
            self._invalidate(key, writer)

    def _invalidate(self, key: bytes, writer: Session | None) -> None:
        """Notify the clients that have read a key, and remove it from the table."""
        holders = self._holders[key]
        self._holders.discard(key)
        self.items -= len(holders)
        invalidation = Invalidation([key])
        for client in holders:
            tracker = self.trackers.get(client)
            if tracker is None or tracker.prefixes is not None:
                continue
            if not (tracker.no_loop and self._sessions[tracker] is writer):
                self._send_or_hold(tracker, invalidation)

    def keys_replaced(self, databases: Sequence[ObservedDatabase], cause: str) -> None:
        """Notify all clients that the dataset was flushed or replaced. As in Redis, SWAPDB sends nothing."""
        if cause == "swapdb":
            return
        invalidation = Invalidation(None)
        for tracker in list(self.trackers.values()):
            self._send_or_hold(tracker, invalidation)
        self._forget_keys()

    def _forget_keys(self) -> None:
        self._holders = Table()
        self.items = 0
        self._subscribe()

    # --- sending -----------------------------------------------------------------------------------

    def _send_or_hold(self, tracker: Tracker, invalidation: Invalidation) -> None:
        if self._sessions[tracker] is self.running:
            tracker.pending.append(invalidation)
        else:
            self._send(tracker, invalidation)

    def send_pending(self, tracker: Tracker) -> None:
        """Send the invalidations that were held back during the client's own command."""
        pending, tracker.pending = tracker.pending, []
        for invalidation in pending:
            self._send(tracker, invalidation)

    def broadcast(self) -> None:
        """Send this turn's BCAST invalidations, one message per prefix."""
        to_broadcast, self.to_broadcast = self.to_broadcast, {}
        for prefix, changed in sorted(to_broadcast.items()):
            invalidation = Invalidation(sorted(changed))
            for tracker in list(self._broadcasts[prefix]):
                if not tracker.no_loop:
                    message = invalidation
                else:
                    message = Invalidation(
                        sorted(key for key in changed if changed[key] is not self._sessions[tracker])
                    )
                if message.keys:
                    self._send(tracker, message)

    def _send(self, tracker: Tracker, invalidation: Invalidation) -> None:
        """Send an invalidation to the client or its redirect target, if the receiver can accept pushes."""
        receiver = self._sessions[tracker]
        if tracker.redirect:
            target = self._context.sessions.get(tracker.redirect)
            if target is None or target.closing:
                tracker.is_broken = True
                if receiver.resp == 3:
                    receiver.send(Push([b"tracking-redir-broken", tracker.redirect]))
                return
            receiver = target
        if receiver.closing:
            return
        if receiver.resp == 3:
            receiver.send_bytes(invalidation.push)
        elif tracker.redirect and receiver.subscriptions is not None:
            receiver.send_bytes(invalidation.message)
        if self._client_eviction.limit:
            self._client_eviction.touched.add(receiver)
