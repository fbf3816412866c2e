"""Client-side caching: who may hold which key in its own memory, and who is told that it changed.

A client that asks for it (CLIENT TRACKING) is remembered with every key it reads, and told once when such a
key changes; after that it may not hold the key any more, so there is nothing left to remember. In BCAST mode
nothing is remembered: the client names prefixes, and is told of every changed key that begins with one.

When a client is told. Of a key it read: at once, in the midst of the command that changes the key, unless the
command is its own. A message in the midst of its own EXEC's array could not be told from an element, so
what a client's own command invalidates waits until its reply is queued. By prefix: at the end of the turn,
all keys of a prefix in one message.

What is remembered is a client's id, and a client that has gone or tracks no more is not taken out of the
table: that would cost as much as all it ever read. Its id is found useless when the key changes.

While nobody tracks, the keyspace calls nobody, and there is no table.

Source: Redis's "Client-side caching reference" page.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from shoal.node.commands.spec import Flag
from shoal.node.dataset.structures.table import Table
from shoal.node.resp.replies import Push
from shoal.node.server.clients.client_eviction import ClientEviction
from shoal.node.server.clients.client_state import Invalidation, Tracker
from shoal.node.server.command_entry import CommandEntry
from shoal.node.server.context import ServerContext
from shoal.node.server.session import Session

EVICTED_AT_ONCE = 1000
"""By how many keys the table is made smaller in one go."""

_READONLY, _PUBSUB = int(Flag.READONLY), int(Flag.PUBSUB)


class _Broadcast:
    """Those who want to hear of a prefix, and what they are to hear of at the end of the turn."""

    __slots__ = ("changed", "trackers")

    def __init__(self) -> None:
        self.trackers: dict[Tracker, None] = {}
        self.changed: dict[bytes, Session | None] = {}
        """The keys, and who changed each of them last."""


class Tracking:
    """Everything one server knows about its clients' caches."""

    def __init__(self, context: ServerContext, client_eviction: ClientEviction) -> None:
        self._context = context
        self._client_eviction = client_eviction
        self._sessions: dict[Tracker, Session] = {}
        self.trackers: dict[int, Tracker] = {}
        """By the client's id."""
        self.items = 0
        """Pairs of a key and a client that read it."""
        self.running: Session | None = None
        """Whose command is being run, if it is run with care; a client that tracks always is."""
        self.has_news = False
        """Whether there is something to broadcast."""
        self._holders: Table[set[int] | frozenset[int]] = Table()
        """By key: who read it since it last changed."""
        self._broadcasts: dict[bytes, _Broadcast] = {}

    @property
    def keys(self) -> int:
        """How many keys are remembered."""
        return len(self._holders)

    @property
    def prefixes(self) -> int:
        """How many prefixes somebody wants to hear of."""
        return len(self._broadcasts)

    # --- who tracks --------------------------------------------------------------------------------

    def begin(self, session: Session) -> Tracker:
        """The client's tracking, which begins now unless it has begun."""
        if session.tracker is None:
            session.tracker = self.trackers[session.id] = Tracker(session.id)
            self._sessions[session.tracker] = session
            self._context.keyspace.set_change_listener(self._key_changed)
        return session.tracker

    def redirect(self, tracker: Tracker, target: Session | None) -> None:
        """Tell another client in its place from now on."""
        tracker.redirect = target.id if target is not None else 0
        tracker.is_broken = False
        if target is not None:
            target.is_redirect_target = True

    def broadcast_to(self, tracker: Tracker, prefixes: Iterable[bytes]) -> None:
        """Have a client hear of these prefixes beside those it hears of already."""
        if tracker.prefixes is None:
            tracker.prefixes = set()
        for prefix in prefixes:
            tracker.prefixes.add(prefix)
            self._broadcasts.setdefault(prefix, _Broadcast()).trackers[tracker] = None

    def end(self, session: Session) -> None:
        """The client tracks no more, or is gone."""
        tracker = self.trackers.pop(session.id, None)
        if tracker is None:
            return
        session.tracker = None
        del self._sessions[tracker]
        for prefix in tracker.prefixes or ():
            broadcast = self._broadcasts[prefix]
            del broadcast.trackers[tracker]
            if not broadcast.trackers:
                del self._broadcasts[prefix]
        if not self.trackers:
            self._context.keyspace.set_change_listener(None)
            self._forget_keys()

    # --- what is read ------------------------------------------------------------------------------

    def command_ran(self, tracker: Tracker, entry: CommandEntry, argv: Sequence[bytes]) -> None:
        """A command of a client or of its script ran: remember the keys that it read."""
        if not tracker.remembers or not entry.flag_bits & _READONLY:
            return
        if entry.script_at or entry.flag_bits & _PUBSUB:
            return
        self._remember(tracker, [argv[position] for position in entry.spec.key_positions(argv)])

    def _remember(self, tracker: Tracker, keys: Sequence[bytes]) -> None:
        """From now on the client may hold these keys."""
        client = tracker.client_id
        for key in keys:
            holders = self._holders.get(key)
            if holders is None:
                self._holders.put(key, tracker.alone)
            elif client in holders:
                continue
            elif isinstance(holders, set):
                holders.add(client)
            else:
                self._holders.put(key, {client, *holders})
            self.items += 1
        self.limit_table()

    def limit_table(self) -> None:
        """With more keys than allowed, forget some drawn at random: nobody may hold those any more."""
        limit = self._context.config.tracking_table_max_keys
        if not limit:
            return
        for _ in range(min(len(self._holders) - limit, EVICTED_AT_ONCE)):
            self._invalidate(self._holders.random_key(self._context.rng), None)

    # --- what changes ------------------------------------------------------------------------------

    def _key_changed(self, key: bytes | None, *, by_command: bool) -> None:
        """See `Keyspace.set_change_listener`."""
        if key is None:
            self._invalidate_all()
            return
        writer = self.running if by_command else None
        for prefix, broadcast in self._broadcasts.items():
            if key.startswith(prefix):
                broadcast.changed[key] = writer
                self.has_news = True
        if key in self._holders:
            self._invalidate(key, writer)

    def _invalidate(self, key: bytes, writer: Session | None) -> None:
        """Tell whoever may hold a key, and forget that they may."""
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

    def _invalidate_all(self) -> None:
        """The data were flushed, or others have taken their place."""
        invalidation = Invalidation(None)
        for tracker in list(self.trackers.values()):
            self._send_or_hold(tracker, invalidation)
        self._forget_keys()

    def _forget_keys(self) -> None:
        self._holders = Table()
        self.items = 0

    # --- telling -----------------------------------------------------------------------------------

    def _send_or_hold(self, tracker: Tracker, invalidation: Invalidation) -> None:
        if self._sessions[tracker] is self.running:
            tracker.pending.append(invalidation)
        else:
            self._send(tracker, invalidation)

    def send_pending(self, tracker: Tracker) -> None:
        """The client's reply is queued: now it may hear what its command invalidated."""
        pending, tracker.pending = tracker.pending, []
        for invalidation in pending:
            self._send(tracker, invalidation)

    def broadcast(self) -> None:
        """Tell of the keys that changed in this turn, prefix by prefix."""
        self.has_news = False
        for prefix in sorted(self._broadcasts):
            broadcast = self._broadcasts[prefix]
            changed, broadcast.changed = broadcast.changed, {}
            invalidation = Invalidation(sorted(changed))
            for tracker in list(broadcast.trackers):
                if not tracker.no_loop:
                    message = invalidation
                else:
                    message = Invalidation(
                        sorted(key for key in changed if changed[key] is not self._sessions[tracker])
                    )
                if message.keys:
                    self._send(tracker, message)

    def _send(self, tracker: Tracker, invalidation: Invalidation) -> None:
        """Send a message to the client itself, or to the one it redirects to, if that can take it."""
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
