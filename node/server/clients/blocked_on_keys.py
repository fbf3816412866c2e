# cython: annotation_typing=False
"""Clients that are blocked on keys, as in BLPOP and XREAD BLOCK.

Each such key has a `BlockedKey`, with one queue of clients per value type. It watches the key as WATCH does,
so it sees every write by any command, and other keys cost nothing. A write only marks the key as ready.

Clients are not served at once, because a command, transaction or script is atomic. An LPUSH of three elements
must push all three before BLPOP takes one, and MULTI, LPUSH, DEL, EXEC must wake nobody. So `CommandRunner`
calls `serve` after the command has been propagated. Serving can make more keys ready (BLMOVE pushes), and
these are served after the earlier ones. This terminates: each round unblocks a client or leaves no key ready.

A served client's next commands run in the next turn.

A compiled node builds this file with the C types in `native/`. Blocking and waking then run no Python code,
so their usual path calls no Python method. `native/waiters.pyx` connects it to the compiled handlers.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import cast

from shoal.cluster.routing import SERVE, Decision, Request, Serve, route, route_blocked
from shoal.cluster.slots import key_slot
from shoal.node.commands.call import KeyWait
from shoal.node.dataset.database import Database
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError, Reply
from shoal.node.server.clients.access import AccessControl
from shoal.node.server.clients.blocked_clients import BlockedClients
from shoal.node.server.state.client_state import Blocked, BlockReason
from shoal.node.server.state.command_entry import SERVED
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.leaving_keys import holds_blocked
from shoal.node.server.state.session import Session

Queue = OrderedDict[Session, KeyWait]
"""Clients in order of arrival. A plain dict gets slow when many items are removed from its front."""


Retry = Callable[[Session, Callable[[], Reply]], bool]
"""Runs another attempt at a blocked client's command and returns whether it has finished."""

CompiledRetry = Callable[[Session], bool | None]
"""The same with the compiled handler. Returns None, and has done nothing, if only Python can try."""

_KEYS = BlockReason.KEYS


class BlockedKey:
    """A key and the clients that are blocked on it."""

    __slots__ = ("database", "if_gone", "is_ready", "key", "owner", "queues")

    def __init__(self, owner: BlockedOnKeys, database: Database, key: bytes) -> None:
        self.owner = owner
        self.database = database
        self.key = key
        self.queues: dict[type, Queue] = {}
        """Keyed by the value type that the clients wait for."""
        self.if_gone: dict[Session, KeyWait] = {}
        """The clients to wake if the key is deleted or changes its type."""
        self.is_ready = False

    def watched_key_changed(self) -> None:
        """Add this key to the ready keys, once. The database calls this after each write."""
        if not self.is_ready:
            self.is_ready = True
            self.owner.ready.append(self)

    def join(self, session: Session, wait: KeyWait) -> None:
        """Add a client to the end of the queue for the value type that it waits for.

        It is also woken by a deletion or a change of type if it then gets an error (`wait.gone`, as in
        XREADGROUP), or if its command uses all its keys (`wait.needs_keys`).
        """
        if (queue := self.queues.get(wait.kind)) is None:
            queue = self.queues[wait.kind] = OrderedDict()
        queue[session] = wait
        if wait.needs_keys or wait.gone is not None:
            self.if_gone[session] = wait

    def leave(self, session: Session, wait: KeyWait) -> None:
        """Remove a client, and drop the key if that was its last one."""
        queue = self.queues[wait.kind]
        del queue[session]
        self.if_gone.pop(session, None)
        if not queue:
            del self.queues[wait.kind]
            if not self.queues:
                self.owner.drop(self)


class WaitingForKeys(Blocked):
    """The state of a client that is blocked on keys. No dataclass, whose `__init__` would not be compiled."""

    __slots__ = ("again", "keys", "session", "wait")

    def __init__(self, session: Session, wait: KeyWait, keys: list[BlockedKey], steady_ms: int) -> None:
        self.reason = _KEYS
        self.retry = None
        self.argv = []
        self.deadline_ms = steady_ms + wait.timeout_ms if wait.timeout_ms else None
        self.on_timeout = lambda: wait.timeout_reply
        self.session = session
        self.wait = wait
        self.keys = keys
        self.again: Arguments | None = None
        """If a compiled handler has blocked the client: the command that serves it."""

    def end(self) -> None:
        """Take the client out of the queues of all its keys."""
        for blocked_key in self.keys:
            blocked_key.leave(self.session, self.wait)


def _run_again(session: Session, argv: Arguments) -> Reply:
    """Run a blocked command's Python handler again. This replaces `KeyWait.serve` of a compiled handler."""
    entry = session.last_entry
    assert entry is not None
    return entry.handler(session, *argv[entry.skip :])


class BlockedOnKeys:
    """All keys that clients are blocked on. `propagate` sends the deletion of a key that has expired."""

    def __init__(
        self,
        context: ServerContext,
        clients: BlockedClients,
        propagate: Callable[[], None],
        acl: AccessControl,
    ) -> None:
        self._context = context
        self._gates = context.gates
        self._keyspace = context.keyspace
        self.clients = clients
        self._propagate = propagate
        self._acl = acl
        self._is_serving = False
        self._retry: Retry = lambda session, attempt: False
        self._compiled_retry: CompiledRetry | None = None
        """`_retry` and `_compiled_retry` are the callbacks that the running `serve` was given."""
        self.ready: list[BlockedKey] = []
        """The keys that changed since they were last served, in order. Other parts hold this very list."""
        self._held: list[BlockedKey] = []
        """Ready keys that cannot be served until a MIGRATE or a handoff ends."""
        self._keys: dict[tuple[Database, bytes], BlockedKey] = {}
        self.retries: dict[BlockedKey, int] = {}
        """Keys with a client that can be served at a given Unix time even if the key does not change."""
        self._first_retry_ms = 0
        """No retry is due before this time."""
        self.has_left_work = False
        """Whether Python code has run, or a job is due sooner. Compiled code reads and clears this."""

    @property
    def keys(self) -> int:
        """The number of keys that clients are blocked on."""
        return len(self._keys)

    @property
    def keys_waking_on_delete(self) -> int:
        """The number of keys whose deletion would wake a client."""
        return sum(bool(blocked_key.if_gone) for blocked_key in self._keys.values())

    # --- waiting -----------------------------------------------------------------------------------

    def block(self, session: Session, wait: KeyWait) -> None:
        """Block a client at the end of the queue of each of its keys. One that runs again keeps its place."""
        if type(session.blocked) is WaitingForKeys:
            return
        keys = []
        for key in dict.fromkeys(wait.keys) if len(wait.keys) > 1 else wait.keys:
            blocked_key = self._blocked_key(session.db, key)
            blocked_key.join(session, wait)
            self._plan_retry(blocked_key, wait)
            keys.append(blocked_key)
        self.clients.block(session, WaitingForKeys(session, wait, keys, self._keyspace.steady_ms))
        # This is now the earliest timeout, so the runtime must wake sooner than it had planned.
        if wait.timeout_ms and self.clients.deadlines.heap[0][3] is session.blocked:
            self.has_left_work = True

    def _blocked_key(self, database: Database, key: bytes) -> BlockedKey:
        """Return the `BlockedKey` of a key. A new one starts to watch it."""
        blocked_key = self._keys.get((database, key))
        if blocked_key is None:
            blocked_key = self._keys[database, key] = BlockedKey(self, database, key)
            database.watchers.setdefault(key, []).append(blocked_key)
        return blocked_key

    def drop(self, blocked_key: BlockedKey) -> None:
        """Stop watching a key that has no blocked clients left."""
        key = blocked_key.key
        watchers = blocked_key.database.watchers
        del self._keys[blocked_key.database, key]
        watchers[key].remove(blocked_key)
        if not watchers[key]:
            del watchers[key]
        self.retries.pop(blocked_key, None)

    def wake(self, database: Database, key: bytes) -> None:
        """Let the clients that wait for this key try again after the running command."""
        blocked_key = self._keys.get((database, key))
        if blocked_key is not None:
            blocked_key.watched_key_changed()

    def _plan_retry(self, blocked_key: BlockedKey, wait: KeyWait) -> None:
        """Schedule another attempt if time alone can make the key ready for this wait (`wait.retry_at`)."""
        at_ms = None if wait.retry_at is None else wait.retry_at(blocked_key.key)
        if at_ms is not None:
            self.has_left_work = True
            self._first_retry_ms = min(at_ms, self._first_retry_ms) if self.retries else at_ms
            self.retries[blocked_key] = min(at_ms, self.retries.get(blocked_key, at_ms))

    def first_retry_ms(self) -> int:
        """The time of the earliest retry, converted from Unix time to the steady clock."""
        return self._first_retry_ms - self._keyspace.now_ms + self._keyspace.steady_ms

    def retry_due(self) -> None:
        """Mark the keys whose retry is due."""
        now_ms = self._keyspace.now_ms
        for blocked_key in [blocked_key for blocked_key, at_ms in self.retries.items() if at_ms <= now_ms]:
            del self.retries[blocked_key]
            blocked_key.watched_key_changed()
        self._first_retry_ms = min(self.retries.values(), default=0)

    # --- serving -----------------------------------------------------------------------------------

    def serve(self, retry: Retry, compiled_retry: CompiledRetry | None = None) -> None:
        """Serve the clients of all ready keys, unless that has to wait for a script, a load or a pause.

        A load of the AOF pushes elements again that were popped long ago. A pop during a pause could follow
        the final offset of a failover. The keys stay ready, and a job serves them afterwards.
        """
        gates = self._gates
        if self._is_serving or gates.is_script_suspended or gates.loading:
            return
        if gates.pause.until_ms and gates.is_primary:  # a paused replica still serves its blocked readers
            return
        self._is_serving = True  # keys that a served command makes ready are left to this loop
        self._retry = retry
        self._compiled_retry = compiled_retry
        try:
            while self.ready:
                batch = self.ready[:]
                del self.ready[:]
                for blocked_key in batch:
                    blocked_key.is_ready = False
                    self._serve_key(blocked_key)
        finally:
            self._is_serving = False

    def _kind_at(self, blocked_key: BlockedKey) -> type:
        """Return the type of the key's value, or NoneType.

        An expired key is deleted, and that is propagated.
        """
        database = blocked_key.database
        key = blocked_key.key
        value = database.store.peek(key)
        if value is None and database.store.expiry(key) is not None:
            self.has_left_work = True
            value = database.peek(key)
            self._propagate()
        return type(value)

    def _serve_key(self, blocked_key: BlockedKey) -> None:
        """Serve the clients of one ready key, oldest first, while it holds the type that they wait for.

        A client that stays blocked after its attempt keeps its place, and those behind it get their turn.
        """
        kind = self._kind_at(blocked_key)
        if blocked_key.if_gone:
            self._serve_if_gone(blocked_key, kind)
        if (queue := blocked_key.queues.get(kind)) is None:
            return
        while queue:  # most of the time, served clients leave from its front, so it need not be copied
            session = next(iter(queue))
            if not self._offer(session, queue[session], blocked_key):
                return
            if session in queue:
                break
        if len(queue) > 1:
            for session, wait in list(queue.items())[1:]:
                if not self._offer(session, wait, blocked_key):
                    return

    def _serve_if_gone(self, blocked_key: BlockedKey, kind: type) -> None:
        """Wake the clients that notice if their key does not hold a value of their type."""
        for session, wait in list(blocked_key.if_gone.items()):
            if wait.kind is kind:
                continue
            if wait.gone is None:
                if not self._hold(session, wait, blocked_key):
                    self._serve_client(session, wait, blocked_key)
            elif not self._redirect_if_moved(session, wait, blocked_key):
                self.has_left_work = True
                self.clients.end_wait_soon(session, wait.gone)

    def _offer(self, session: Session, wait: KeyWait, blocked_key: BlockedKey) -> bool:
        """Try to serve a client. Returns False if the key can serve no more."""
        if wait.kind is not self._kind_at(blocked_key) or self._hold(session, wait, blocked_key):
            return False
        self._serve_client(session, wait, blocked_key)
        return True

    def _serve_client(self, session: Session, wait: KeyWait, blocked_key: BlockedKey) -> None:
        """Run a blocked client's command again, after checking its slot and its permissions again.

        The compiled handler is tried first. If the command finds nothing to take, the client stays blocked.
        """
        if session.closing:  # killed in this turn: an element popped for it would be lost
            return
        if self._redirect_if_moved(session, wait, blocked_key):
            return
        has_finished = None if self._compiled_retry is None else self._compiled_retry(session)
        if has_finished is None:
            self.has_left_work = True
            if session.restricted and not self._is_still_permitted(session):
                return
            again = cast(WaitingForKeys, session.blocked).again
            attempt = partial(_run_again, session, again) if again else partial(wait.serve, blocked_key.key)
            has_finished = self._retry(session, attempt)
            if has_finished and session.has_input:
                self._context.run_later(session)
        if not has_finished:
            self._plan_retry(blocked_key, wait)

    def _is_still_permitted(self, session: Session) -> bool:
        """Check the blocked command against the current ACL rules. If it is denied, reply with the error."""
        blocked = session.blocked
        entry = session.last_entry
        assert blocked is not None and entry is not None
        try:
            self._acl.check(session, entry.spec, blocked.argv)
        except CommandError as error:
            self.clients.end_wait_soon(session, error)
            return False
        return True

    # --- keys that are leaving ---------------------------------------------------------------------

    def _hold(self, session: Session, wait: KeyWait, blocked_key: BlockedKey) -> bool:
        """Set a ready key aside if serving the client may reach a leaving key. Returns whether it did.

        A key is leaving while MIGRATE has it in flight, or an atomic migration is changing the owner of its
        slot. A pop from it could be lost or repeated. `is_ready` keeps it off the ready list until `release`.
        """
        gates = self._gates
        if not (gates.migrating_keys or gates.paused_slots):
            return False
        entry = session.last_entry
        blocked = session.blocked
        if entry is None or blocked is None:
            return False
        if not holds_blocked(gates, session.home_slot, entry, blocked.argv, wait):
            return False
        if not blocked_key.is_ready:
            blocked_key.is_ready = True
            self._held.append(blocked_key)
        return True

    def release(self) -> None:
        """Make the held keys ready again after a MIGRATE or a handoff."""
        self.ready += self._held
        self._held = []

    # --- slots that went to another node -----------------------------------------------------------

    def _redirect_if_moved(self, session: Session, wait: KeyWait, blocked_key: BlockedKey) -> bool:
        """Route a client again if its slot may be in a migration. Returns whether it got an error instead.

        How it arises: keys leave this node while a client waits for them.
        Why it matters: XREADGROUP would report an intact group as deleted, and BLMOVE would create a second
        copy of its destination.
        The rule: the command is routed like a new one before it runs again, as in Redis.
        """
        cluster = self._context.cluster
        if cluster is None:
            return False
        view = cluster.view
        if not (view.migrating or view.importing or view.handoffs):
            return False
        self.has_left_work = True
        decision = self._route_again(session, wait, blocked_key.database, blocked_key.key)
        if isinstance(decision, Serve):
            return False
        error = CommandError(decision.error_text(self._context.addressing_for(session)))
        self.clients.refuse_blocked(session, error)
        return True

    def _route_again(self, session: Session, wait: KeyWait, database: Database, key: bytes) -> Decision:
        """Route a blocked command by the slot of its ready key.

        In a database that lives on one shard, its `home_slot` counts instead. A key of which MIGRATE may have
        left a copy (`in_doubt`) counts as present, so that the client is not sent to that copy.
        """
        cluster = self._context.cluster
        entry = session.last_entry
        assert cluster is not None and entry is not None
        view = cluster.view
        slot = key_slot(key) if session.home_slot is None else session.home_slot
        is_ours = view.slot_owner[slot] is view.myself.shard_primary
        if is_ours and slot not in view.migrating:
            return SERVE
        keys = [key, *wait.keys] if wait.destination is None else [key, *wait.keys, wait.destination]
        in_doubt = self._context.keys_in_doubt
        present = {each for each in keys if database.peek(each) is not None or each in in_doubt}
        self._propagate()
        request = Request(
            keys,
            is_write=entry.is_write,
            asking=key in present,  # only ASKING has let it wait in an importing slot
            readonly=session.readonly,
            may_span_slots=True,
            home_slot=session.home_slot,
        )
        return route(request, view, cluster.settings, present.__contains__)

    def redirect_clients(self) -> None:
        """Reply with a redirect or CLUSTERDOWN to the clients whose slot is not served here.

        `Gates.served` must be up to date.
        """
        cluster = self._context.cluster
        served = self._context.gates.served
        assert cluster is not None and served is not None
        for session in self.clients.waiting_for(BlockReason.KEYS):
            blocked = session.blocked
            entry = session.last_entry
            assert isinstance(blocked, WaitingForKeys) and entry is not None
            home_slot = session.home_slot
            slot = key_slot(blocked.wait.keys[0]) if home_slot is None else home_slot
            if cluster.view.state_ok and served[slot] == SERVED:
                continue  # a reshard asks several times per slot, and routing would take most of its time
            decision = route_blocked(
                blocked.wait.keys[0],
                readonly=session.readonly,
                is_write=entry.is_write,
                view=cluster.view,
                home_slot=home_slot,
            )
            if not isinstance(decision, Serve):
                error = CommandError(decision.error_text(self._context.addressing_for(session)))
                self.clients.refuse_blocked(session, error)
