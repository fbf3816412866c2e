"""Enforces `maxclients`, `protected-mode`, `timeout` and `client-output-buffer-limit`."""

from __future__ import annotations

from collections import OrderedDict

from shoal.cluster.effects import Level
from shoal.node.server.acl.users import User
from shoal.node.server.clients.client_eviction import ClientEviction
from shoal.node.server.clients.reserve import TOO_MANY_CLIENTS, Reserve
from shoal.node.server.config.directive_syntax import BufferLimit
from shoal.node.server.monitoring.monitor import Monitors
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.effects import CloseSession
from shoal.node.server.state.session import CREDIT_BYTES, Session, is_local_address

PROTECTED = (
    b"-DENIED Shoal is running in protected mode: no password is set, so that only clients on this machine"
    b" are let in. To let others in, set a password with the requirepass directive, or, where nobody else"
    b" can reach this server, turn the protection off: --protected-mode no at the start, or CONFIG SET"
    b" protected-mode no from this machine.\r\n"
)
TICK_INTERVAL_MS = 1000

MAX_UNSENT_BYTES = 32 << 20
"""A client without an output limit runs no commands while it has more unsent output than this."""
UNAUTHENTICATED_MAX_UNSENT_BYTES = 1024
_NO_LIMIT = BufferLimit(0, 0, 0)
LOGIN_GRACE_MS = 1000
"""At `maxclients`, a client that has not authenticated within this time loses its place to a new one."""


def exceeds_unauthenticated_limit(session: Session) -> bool:
    """Whether to close a client with a full socket because it has not authenticated."""
    return session.must_authenticate and session.out_bytes > UNAUTHENTICATED_MAX_UNSENT_BYTES


def _may_lift_limits(session: Session) -> bool:
    """Whether a client's output is exempt from limits, because it may belong to a change of the shared state.

    That is the users, functions and directives that all nodes have alike. Nodes pass it on with SHARED-SYNC.
    The limits can be shared too, and must not keep out the change that raises them.
    """
    name = session.last_entry.spec.name if session.last_entry is not None else ""
    # SHARED-SYNC sets `no_evict` once it has accepted another node's request.
    if name == "SHARED-SYNC" and session.no_evict:
        return True
    is_short = session.out_bytes <= UNAUTHENTICATED_MAX_UNSENT_BYTES
    return is_short and name in ("AUTH", "HELLO", "LINK-PROOF", "CLUSTER|CONFIG-SET")


class ClientLimits:
    """Checks all clients once a second, and a client with much unsent output whenever that grows."""

    def __init__(
        self, context: ServerContext, default_user: User, client_eviction: ClientEviction, monitors: Monitors
    ) -> None:
        self._context = context
        self._default_user = default_user
        self._client_eviction = client_eviction
        self._monitors = monitors
        self.reserve = Reserve(context)
        self.next_ms = 0
        self.credit_bytes = CREDIT_BYTES
        """Unsent output up to this size cannot exceed any limit, so it needs no check."""
        self.deferred: list[Session] = []
        """The clients whose input was buffered in this turn.

        The runtime stops reading them if it piles up.
        """
        self._over_soft_limit_since: dict[Session, int] = {}
        self._unauthenticated: OrderedDict[Session, None] = OrderedDict()
        """The clients that had to authenticate when they connected, oldest first. Most have done so since."""

    def add(self, session: Session) -> None:
        """Note a new client that has yet to authenticate, so that it can be closed at `maxclients`."""
        if session.must_authenticate:
            self._unauthenticated[session] = None

    @property
    def is_full(self) -> bool:
        return len(self._context.sessions) - len(self.reserve.sessions) >= self._context.config.maxclients

    def refusal(self, address: str, *, may_use_reserve: bool = False) -> bytes | None:
        """The error for a connection that must be rejected, or None. Counts the rejection.

        With `may_use_reserve`, it may take one of the few connections that are reserved above `maxclients`.
        """
        error: bytes | None = None
        if self.is_full and not (
            self._close_oldest_unauthenticated() or (may_use_reserve and self.reserve.make_room())
        ):
            error = TOO_MANY_CLIENTS
        elif self.is_protected_from(address):
            error = PROTECTED
        if error is not None:
            self._context.statistics.connections_rejected += 1
        return error

    def is_protected_from(self, address: str) -> bool:
        """Whether `protected-mode` rejects connections from this address."""
        is_protected = self._context.config.protected_mode and self._default_user.needs_no_password
        return is_protected and not is_local_address(address)

    def _close_oldest_unauthenticated(self) -> bool:
        """Close the oldest client that has not authenticated in time. Returns whether there was one.

        Otherwise idle connections without a password could lock everyone out.
        """
        connected_by_ms = self._context.keyspace.steady_ms - LOGIN_GRACE_MS
        while self._unauthenticated and next(iter(self._unauthenticated)).created_ms <= connected_by_ms:
            session, _ = self._unauthenticated.popitem(last=False)
            if session.must_authenticate and session not in self.reserve.sessions:
                self._context.drop(session, "it has not authenticated, and maxclients is reached")
                return True
        return False

    def apply_config(self) -> None:
        """Apply `client-output-buffer-limit`.

        A client's output is not checked until it exceeds `credit_bytes`, so that must be below every limit.
        """
        limits = self._context.config.client_output_buffer_limit
        named = [size for name in ("normal", "pubsub") for size in limits[name].sizes if size]
        self.credit_bytes = min([CREDIT_BYTES, *(size - 1 for size in named)])

    def tick(self, steady_ms: int) -> None:
        """Close the clients that have been idle, or above their soft limit, for too long.

        Without `timeout`, which is the default, only the few clients above their soft limit are visited.
        """
        self.next_ms = steady_ms + TICK_INTERVAL_MS
        self.reserve.close_idle(steady_ms)
        if self._client_eviction.limit:
            # Clients that are idle, or send only small commands, must count for `maxmemory-clients` too.
            self._client_eviction.touch_new_clients()
        for session in list(self._over_soft_limit_since):
            self.check_output(session)
        if not self._context.config.timeout:
            return
        since_ms = steady_ms - self._context.config.timeout * 1000
        for session in list(self._context.sessions.values()):
            # The connections of our primary, of replicas and of other nodes' proxies never time out.
            is_node = session.is_replay or session.is_replica_link or session.is_link
            if not is_node and self._is_idle(session, since_ms):
                self._close_idle(session)

    def check_output(self, session: Session) -> None:
        """Close a client whose unsent output exceeds the hard limit, or the soft limit for too long."""
        if session.closing or session.is_replica_link:
            return
        if self._is_behind(session, self._limit_of(session), self._context.keyspace.steady_ms):
            self._close_slow(session, "it does not take what it is sent")

    def may_continue(self, session: Session) -> bool:
        """Whether a client's next command may run: it is not blocked, and it reads its replies.

        If a limit applies, unread output grows until the client is closed. Otherwise the client is throttled:
        most such clients just send a whole pipeline before they read. A replica is exempt, because its output
        is the replication stream and its commands have no replies.
        """
        if session.blocked is not None or session.closing:
            return False
        return session.out_bytes <= MAX_UNSENT_BYTES or session.is_replica_link or self._is_limited(session)

    def output_budget(self, session: Session) -> int:
        """The size of unsent output above which the client must be checked and wait for the next turn.

        It allows `CREDIT_BYTES` more per turn of the event loop, but stops just before the client's next
        limit.
        """
        if not session.out_bytes:
            return self.credit_bytes
        unsent = session.out_bytes
        limit = self._limit_of(session)
        all_clients_limit = self._client_eviction.limit
        # With `maxmemory-clients`, one turn's output is at most a sixteenth of that limit.
        most = unsent + min(CREDIT_BYTES, all_clients_limit // 16 or CREDIT_BYTES)
        return min([most, *(size - 1 for size in limit.sizes if size > unsent)])

    def would_exceed(self, session: Session, size: int) -> bool:
        """Close the client and return True if a reply of this size would exceed its hard limit."""
        limit = self._limit_of(session)
        if not limit.hard_bytes or session.out_bytes + size < limit.hard_bytes:
            return False
        if not session.closing:
            self._close_slow(session, "it asks for more than it may be sent")
        return True

    def _limit_of(self, session: Session) -> BufferLimit:
        """Return the output buffer limit that applies to this client now."""
        # A proxy always reads its link to this node, and applies the limits to its own clients.
        if session.is_link and session.subscriptions is None:
            return _NO_LIMIT
        if self._context.gates.shares_state and _may_lift_limits(session):
            return _NO_LIMIT
        client_class = "normal" if session.subscriptions is None else "pubsub"
        return self._context.config.client_output_buffer_limit[client_class]

    def _is_limited(self, session: Session) -> bool:
        """Whether a limit would close this client if its output kept growing."""
        is_evictable = bool(self._client_eviction.limit) and not session.no_evict
        return is_evictable or any(self._limit_of(session).sizes)

    def forget(self, session: Session) -> None:
        self._over_soft_limit_since.pop(session, None)
        self._unauthenticated.pop(session, None)
        self.reserve.sessions.pop(session, None)

    def _is_idle(self, session: Session, since_ms: int) -> bool:
        """Whether a client has sent nothing since `since_ms`, and waits for nothing either."""
        listens = session.subscriptions is not None or session in self._monitors.sessions
        # Closing a client that still works on a popped job would repeat the job.
        is_waiting = session.blocked is not None or listens or session.unreceived_pops is not None
        # Its reply may also wait for replicas in durable mode, or for the primary to which we forwarded it.
        is_waiting |= session in self._context.awaiting_confirmation
        is_waiting |= session.forwarding is not None and session.forwarding.is_waiting
        return session.last_seen_ms < since_ms and not is_waiting

    def _is_behind(self, session: Session, limit: BufferLimit, steady_ms: int) -> bool:
        """Whether the output has reached the hard limit, or has stayed at the soft limit for too long.

        This also starts or resets the client's timer for the soft limit.
        """
        if limit.hard_bytes and session.out_bytes >= limit.hard_bytes:
            return True
        if not limit.soft_bytes or session.out_bytes < limit.soft_bytes:
            self._over_soft_limit_since.pop(session, None)
            return False
        since_ms = self._over_soft_limit_since.setdefault(session, steady_ms)
        return steady_ms - since_ms >= limit.soft_seconds * 1000

    def _close_slow(self, session: Session, reason: str) -> None:
        self._context.statistics.output_limit_disconnections += 1
        self._context.drop(session, f"{reason} (client-output-buffer-limit)")

    def _close_idle(self, session: Session) -> None:
        self._context.log(Level.VERBOSE, f"Closing idle client: {session.address}")
        self._context.effects.append(CloseSession(session))
