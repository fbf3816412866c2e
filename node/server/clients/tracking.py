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
from typing import TYPE_CHECKING

from shoal.node.commands.spec import Flag
from shoal.node.dataset.observers import ALL_CHANGES, Change, KeyObserver, ObservedDatabase
from shoal.node.implementation import IS_COMPILED
from shoal.node.server.state.client_state import Tracker
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.session import Session

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.server.native.tracked_keys import TrackedKeys
else:
    from shoal.node.server.clients.tracked_keys import TrackedKeys

_READONLY = int(Flag.READONLY)
_PUBSUB = int(Flag.PUBSUB)


class Tracking(TrackedKeys, KeyObserver):
    """The tracking table and the BCAST prefixes of one server."""

    changes = ALL_CHANGES - {Change.BOOKKEEPING, Change.LOADED}

    @property
    def prefix_count(self) -> int:
        """The number of BCAST prefixes."""
        return len(self._broadcasts)

    def _subscribe(self) -> None:
        """Observe the tracked keys and the BCAST prefixes, or stop observing if no client tracks.

        As in Redis, a client gets an invalidation before the keyspace notification of the same write.
        """
        # These two attributes select an observer's keys. `key in self` searches the table of tracked keys.
        self.prefixes = self._broadcasts
        self.exact_keys = self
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
        if tracker.prefixes or not self.trackers:
            self._subscribe()

    # --- keys --------------------------------------------------------------------------------------

    def command_ran(self, tracker: Tracker, entry: CommandEntry, argv: Sequence[bytes]) -> None:
        """Track the keys that a command of the client, or of its script, has read.

        EVAL_RO and FCALL_RO track nothing themselves: each command of their script is passed here.
        """
        if not tracker.remembers or not entry.flag_bits & _READONLY:
            return
        if entry.script_at or entry.flag_bits & _PUBSUB:
            return
        for position in entry.spec.key_positions(argv):
            self.remember(tracker, argv[position])

    def keys_replaced(self, databases: Sequence[ObservedDatabase], cause: str) -> None:
        """Notify all clients that the dataset was flushed or replaced. As in Redis, SWAPDB sends nothing."""
        if cause != "swapdb":
            self.invalidate_all()
