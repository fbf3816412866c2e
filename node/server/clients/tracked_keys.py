# cython: annotation_typing=False
"""The part of `Tracking` that runs for each read and each write of a cached key. It is compiled.

`Tracking` implements client-side caching (CLIENT TRACKING), and a `Tracker` is one client's options for it.
The table maps each key to the IDs of the clients that have read it since it last changed. It has many parts,
because resizing one dict of a million keys would stall all clients.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING
from zlib import crc32

from shoal.node.dataset.observers import Change, KeyEvent
from shoal.node.implementation import IS_COMPILED
from shoal.node.resp.replies import Push
from shoal.node.resp.writer import encode
from shoal.node.server.clients.client_eviction import ClientEviction
from shoal.node.server.state.client_state import INVALIDATION_CHANNEL, Tracker
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.server.native.output import push_at_once
else:

    def push_at_once(session: Session, push: bytes) -> bool:
        """Send nothing, and return False. Only compiled code has this shortcut for `TrackedKeys._send`."""
        return False


PARTS = 1024
MAX_LISTED = 16
"""Up to this number, the readers of a key are kept in a tuple, which is much smaller than a set."""
EVICTED_AT_ONCE = 1000
"""The most keys that one call of `limit_table` removes."""

_WRITTEN = Change.WRITTEN
_PUSH_OF_ONE_KEY = encode(Push([b"invalidate", [b""]]), 3).removesuffix(encode(b"", 3))


class Invalidation:
    """A message about changed keys (None for all keys), encoded at most once per protocol."""

    def __init__(self, keys: list[bytes] | None) -> None:
        self.keys = keys
        self._push = self._message = b""

    def push(self) -> bytes:
        """For a client that speaks RESP3."""
        if not self._push and self.keys is not None and len(self.keys) == 1:
            self._push = _PUSH_OF_ONE_KEY + b"$%d\r\n%b\r\n" % (len(self.keys[0]), self.keys[0])
        elif not self._push:
            self._push = encode(Push([b"invalidate", self.keys]), 3)
        return self._push

    def message(self) -> bytes:
        """For a subscriber that speaks RESP2."""
        self._message = self._message or encode([b"message", INVALIDATION_CHANNEL, self.keys], 2)
        return self._message


class TrackedKeys:
    """The table of the keys that clients may have cached, and the sending of invalidations."""

    def __init__(self, context: ServerContext, client_eviction: ClientEviction) -> None:
        self._context = context
        self._config = context.config
        self._client_eviction = client_eviction
        self._sessions: dict[Tracker, Session] = {}
        self.trackers: dict[int, Tracker] = {}
        """Keyed by client ID."""
        self.running: Session | None = None
        """The client whose command is running. It may be None unless that client tracks."""
        self._broadcasts: dict[bytes, dict[Tracker, None]] = {}
        """The clients of each BCAST prefix."""
        self._prefix_lengths: Counter[int] = Counter()
        self.to_broadcast: dict[bytes, dict[bytes, Session | None]] = {}
        """For each prefix, the keys that have changed in this turn, with their last writer."""
        self._forget_keys()

    def _forget_keys(self) -> None:
        """Empty the table, without telling any client."""
        self._parts: list[dict[bytes, tuple[int, ...] | set[int]] | None] = [None] * PARTS
        """None stands for a part without keys."""
        self.key_count = self.items = 0
        """`items` counts the pairs of a key and a client."""

    def __contains__(self, key: object) -> bool:
        assert isinstance(key, bytes)
        return bool(self.key_count) and key in (self._parts[_part_of(key)] or ())

    # --- reads -------------------------------------------------------------------------------------

    def remember(self, tracker: Tracker, key: bytes) -> None:
        """Record that a client has read a key, so that it gets an invalidation when the key changes."""
        number = _part_of(key)
        if (part := self._parts[number]) is None:
            part = self._parts[number] = {}
        holders = part.get(key)
        if holders is None:
            part[key] = tracker.alone
            self.key_count = self.key_count + 1
            self.items = self.items + 1
            if 0 < self._config.tracking_table_max_keys < self.key_count:
                self.limit_table()
        elif tracker.client_id not in holders:
            self.items += 1
            if isinstance(holders, set):
                holders.add(tracker.client_id)
            elif len(holders) < MAX_LISTED:
                part[key] = holders + tracker.alone
            else:
                part[key] = {tracker.client_id, *holders}

    def limit_table(self) -> None:
        """While the table exceeds `tracking-table-max-keys`, invalidate the oldest key of a random part."""
        limit = self._config.tracking_table_max_keys
        for _ in range(min(self.key_count - limit, EVICTED_AT_ONCE) if limit else 0):
            number = int(self._context.rng.random() * PARTS)
            while (part := self._parts[number]) is None:
                number = (number + 1) % PARTS
            self._invalidate(next(iter(part)), None)

    # --- writes ------------------------------------------------------------------------------------

    def key_changed(self, event: KeyEvent) -> None:
        """Invalidate a changed key for its readers, and collect it for the BCAST prefixes that it matches."""
        key = event.key
        # NOLOOP hides only a client's own writes from it, and not an expiry during its command.
        writer = self.running if event.change is _WRITTEN else None
        for length in self._prefix_lengths:
            if key[:length] in self._broadcasts:
                self.to_broadcast.setdefault(key[:length], {})[key] = writer
        self._invalidate(key, writer)

    def _invalidate(self, key: bytes, writer: Session | None) -> None:
        """Notify the clients that have read a key, and remove it from the table."""
        number = _part_of(key)
        part = self._parts[number]
        if part is None or (holders := part.pop(key, None)) is None:
            return
        if not part:
            self._parts[number] = None
        self.key_count = self.key_count - 1
        self.items = self.items - len(holders)
        invalidation = Invalidation([key])
        is_measured = self._client_eviction.limit
        for client in holders:
            tracker = self.trackers.get(client)
            # The client has stopped tracking since its read, or has changed to BCAST.
            if tracker is None or tracker.prefixes is not None:
                continue
            session = self._sessions[tracker]
            if session is writer and tracker.no_loop:
                continue
            # The shortcut does not count for `maxmemory-clients`, wait for a reply or follow a redirect.
            is_usual = not (is_measured or session is self.running or tracker.redirect)
            if not (is_usual and push_at_once(session, invalidation.push())):
                self._send_or_hold(tracker, invalidation)

    def invalidate_all(self) -> None:
        """Tell every tracking client to drop its whole cache, and empty the table."""
        invalidation = Invalidation(None)
        for tracker in list(self.trackers.values()):
            self._send_or_hold(tracker, invalidation)
        self._forget_keys()

    # --- sending -------------------------------------------------------------------------------------

    def _send_or_hold(self, tracker: Tracker, invalidation: Invalidation) -> None:
        """Send an invalidation, or keep it until after the reply if the client's own command is running."""
        if self._sessions[tracker] is self.running:
            tracker.pending.append(invalidation.keys)
        else:
            self._send(tracker, invalidation)

    def send_pending(self, tracker: Tracker) -> None:
        """Send the invalidations that were held back during the client's own command."""
        pending = tracker.pending
        tracker.pending = []
        for keys in pending:
            self._send(tracker, Invalidation(keys))

    def broadcast(self) -> None:
        """Send this turn's BCAST invalidations, one message per prefix."""
        to_broadcast = self.to_broadcast
        self.to_broadcast = {}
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
        if (receiver.transaction is not None or receiver.in_exec) and receiver.is_link:
            tracker.pending.append(invalidation.keys)  # its proxy reads a transaction's replies as one
        elif receiver.resp == 3:
            receiver.send_bytes(invalidation.push())
        elif tracker.redirect and receiver.subscriptions is not None:
            receiver.send_bytes(invalidation.message())
        if self._client_eviction.limit:
            self._client_eviction.touched.add(receiver)


def _part_of(key: bytes) -> int:
    checksum = crc32(key)
    return checksum % PARTS
