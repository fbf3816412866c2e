"""The sessions that a `Server` creates: for clients, scripts, timers and replayed commands.

Command handlers reach every part of the server through `session.server`. The parts themselves know only
the base class, `Session`.

Most methods implement `Call` (`node/commands/call.py`), the interface that handlers use. A *shard query*,
such as FT.SEARCH, runs on all shards, and the node that got it merges their answers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.node.commands.call import KeyLimits, KeyWait, Preparation, Steps
from shoal.node.commands.origins import Releases
from shoal.node.commands.registry import find
from shoal.node.commands.shard_query import ShardQuery
from shoal.node.commands.spec import CommandSpec
from shoal.node.resp.replies import NO_REPLY, CommandError, Reply
from shoal.node.server.acl.permissions import (
    EVERY_KEY,
    AccessRequest,
    KeyTest,
    key_patterns,
    key_test,
    permits_all,
)
from shoal.node.server.acl.selectors import Access
from shoal.node.server.acl.users import default_user
from shoal.node.server.clients.nacks import nack_backlog
from shoal.node.server.clients.pubsub import PubSub
from shoal.node.server.config.config import ChangeError
from shoal.node.server.config.directive_types import ULONG_MAX
from shoal.node.server.emulation.emulation import Emulation
from shoal.node.server.state.client_state import Blocked, BlockReason
from shoal.node.server.state.session import Session

if TYPE_CHECKING:
    from shoal.node.server.cluster.shard_queries.scope import Scope
    from shoal.node.server.cluster.shared_state.shared_state import SharedState
    from shoal.node.server.server import Server

MIN_ELEMENT_BYTES = len(b"$0\r\n\r\n")
_NO_LIMITS = KeyLimits()


def cluster_wide_id(server: Server, session_id: int) -> int:
    """Return a client ID that is almost certainly unique in the cluster.

    Each process counts from a random number, the first 13 hex digits of its run ID. That has 52 bits, so that
    JavaScript and Lua represent the ID exactly.
    """
    return int(server.run_id[:13], 16) + session_id


class ServerSession(Session):
    """A client of a server."""

    __slots__ = ("scope", "server")

    def __init__(self, server: Server, session_id: int, address: str, local_address: str) -> None:
        super().__init__(server.keyspace, server.rng, server.encoding_limits, server.acl.default)
        self.server = server
        self.scope: Scope | None = None
        """Set if this client is a node that asks for one shard's part of its queries."""
        self.id = session_id
        self.address = address
        self.local_address = local_address
        self.limit_input()

    def reset(self) -> None:
        self.server.monitors.remove(self)
        self.pubsub.forget(self)
        self.server.tracking.end(self)
        self.scope = None
        super().reset()

    def limit_input(self) -> None:
        config = self.server.config
        self.parser.limit(config.proto_max_bulk_len, config.client_query_buffer_limit)

    def send_bytes(self, data: bytes) -> None:
        """Queue encoded output for the end of the turn, and enforce the client's output buffer limit."""
        if not self.out:
            # Replicas come first, so that a write is on its way to them before it is acknowledged.
            outgoing = self.server.outgoing
            outgoing.insert(0 if self._is_replica_link else len(outgoing), self)
            if self.id in self.server.sessions:
                self.server.context.active_clients.sessions.add(self)  # INFO skips all other clients
        self.out.append(data)
        self.out_bytes += len(data)
        # With `at-least-once-pops`, this count tells later whether the reply to a pop has left.
        if self._unreceived_pops is not None:
            self._unreceived_pops.queued_bytes += len(data)
        if self.out_bytes > self.server.client_limits.credit_bytes:
            self.server.client_limits.check_output(self)

    def close_after_reply(self) -> None:
        self.closing = True
        self.forget_input()
        self.server.closing.append(self)

    @property
    def pubsub(self) -> PubSub:
        """The channels that this client can subscribe to."""
        return self.server.pubsub

    @property
    def shared_state(self) -> SharedState | None:
        """Set if this client's changes of users and functions are for all nodes."""
        return self.server.shared_state if self.server.gates.shares_state and not self.is_replay else None

    @property
    def emulation(self) -> Emulation | None:
        emulation = self.server.gates.emulation
        return emulation if emulation is not None and self.client.is_application else None

    def emulates(self, releases: Releases) -> bool:
        emulation = self.emulation
        return emulation is not None and releases(emulation.release)

    @property
    def sees_slots(self) -> bool:
        is_sharded = self.is_clustered and not self.server.gates.serves_any_slot
        return is_sharded and not self.is_plain and self.home_slot is None

    @property
    def emulates_valkey(self) -> bool:
        emulation = self.server.gates.emulation
        return emulation is not None and emulation.release.is_valkey

    @property
    def emulates_redis(self) -> bool:
        emulation = self.emulation
        return emulation is not None and not emulation.release.is_valkey

    @property
    def is_primary(self) -> bool:
        return self.server.is_primary

    @property
    def is_clustered(self) -> bool:
        return self.server.cluster is not None

    @property
    def has_slots(self) -> bool:
        """False on a cluster node that is no primary of any slot, such as a replica or an empty node."""
        return self.server.cluster is None or self.server.cluster.view.myself.owns_slots

    @property
    def has_databases(self) -> bool:
        """Whether this client may select other databases than 0."""
        is_whole = self.is_on_plain_port and self.server.config.cluster_whole_databases
        return self.server.gates.has_databases or self.is_replay or is_whole

    @property
    def home_slot(self) -> int | None:
        """The slot that routes all commands in the selected database, or None if their keys do.

        On the client port of a single shard, all databases are alike, and none has a home slot.
        """
        slot = self.db.home_slot
        return None if slot is None or (self.server.gates.has_databases and not self.client.is_link) else slot

    def may_cross_slots(self, command: str) -> bool:
        """Whether `command` may use keys of several slots. A single shard allows it, and counts the call.

        A single shard is a cluster whose one primary has all slots. The count shows what would fail with more
        shards.
        """
        if self.home_slot is not None:
            return True
        if self.server.gates.serves_any_slot:
            self.server.statistics.cross_slot_calls[command] += 1
        return self.server.gates.serves_any_slot or not self.is_clustered

    protocol = vars(Session)["resp"]  # another name for the slot, which unlike a property needs no call

    @property
    def directive_values(self) -> Mapping[str, Any]:
        return self.server.config.__dict__

    def change_directive(self, name: str, text: str) -> None:
        try:
            self.server.config.change([(name, [text])])
        except ChangeError as error:
            raise CommandError(f"ERR {name}: {error.reason}") from None

    def may_answer_with(self, elements: int) -> bool:
        """Whether a reply of this many elements fits the output limit. If not, the client is disconnected.

        Earlier replies of the same transaction count only once EXEC has finished.
        """
        return not self.server.client_limits.would_exceed(self, elements * MIN_ELEMENT_BYTES)

    def has_room_for(self, size: int, kept: int = 0) -> bool:
        """Whether `size` more bytes would fit within `maxmemory` after evicting all that the policy allows.

        `kept` is the size of data that must stay, such as the value that grows. A replayed write always fits.
        """
        keyspace = self.keyspace
        policy = self.server.config.maxmemory_policy
        if policy == "noeviction":
            kept = keyspace.data_bytes
        elif policy.startswith("volatile"):
            kept = max(kept, keyspace.persistent_bytes)
        # Nothing is evicted within a transaction or script, so its writes must not add up for ever.
        kept = max(kept, keyspace.data_bytes - keyspace.max_data_bytes)
        return self.is_replaying or kept + size <= keyspace.max_data_bytes

    def may_read_every_key(self, *args: bytes) -> bool:
        """Whether the client's ACL rules let the command `args` read any key, as SORT BY needs to."""
        if not self.restricted:
            return True
        spec = find(list(args))
        return spec is not None and self.server.acl.may_read_every_key(self.user, spec, args)

    def permitted_as(self, spec: CommandSpec) -> CommandSpec:
        """Return the command whose ACL rules apply: `spec`, or PSYNC for another node's shard query.

        A user that may copy all data with PSYNC may also read it for another node's query.
        """
        if self.scope is None or not spec.is_shard_query or (psync := find([b"PSYNC"])) is None:
            return spec
        return psync if self.server.acl.may_read_every_key(self.user, psync, ()) else spec

    def _key_patterns(self, access: Access) -> list[bytes]:
        """The patterns of the keys that the running command may use in this way."""
        if not self.restricted:
            return [EVERY_KEY]
        if self.last_entry is None:
            return []
        request = AccessRequest(self.permitted_as(self.last_entry.spec), (), self.server.acl.catalog)
        return key_patterns(self.user, request, access)

    def _client_patterns(self, access: Access) -> Sequence[bytes]:
        """Return the ACL key patterns of the client that has sent the command.

        For a shard query, that client is on another node, and its patterns have come with the query.
        """
        patterns = self._key_patterns(access)
        if self.scope is None:
            return patterns
        if EVERY_KEY not in patterns:  # the answer would lack keys, and nobody would know
            raise CommandError("NOPERM A query for all shards needs access to all keys")
        return self.scope.writable if access is Access.WRITE else self.scope.readable

    def _sees_all_keys(self) -> bool:
        """Whether no ACL rule, shard query or migration keeps any key from a command."""
        return not self.restricted and self.scope is None and not self.db.has_hidden_slots

    def require_keys(self, keys: Iterable[bytes]) -> None:
        tests = [test for patterns in self._required_patterns() if (test := key_test(patterns, None))]
        for key in keys if tests else ():
            if not all(test(key) for test in tests):
                raise self.server.acl.deny_key(self, key)

    def require_prefixes(self, prefixes: Sequence[bytes]) -> None:
        for patterns in self._required_patterns():
            for prefix in prefixes:
                if not permits_all(patterns, [prefix]):
                    raise self.server.acl.deny_key(self, prefix + EVERY_KEY)

    def _required_patterns(self) -> list[Sequence[bytes]]:
        """Return the client's key patterns for each kind of access that the running command needs."""
        if not self.restricted and self.scope is None:
            return []
        is_write = self.last_entry is not None and self.last_entry.is_write
        needed = (Access.READ, Access.WRITE) if is_write else (Access.READ,)
        return [self._client_patterns(access) for access in needed]

    def key_filter(self, *, writes: bool = False) -> KeyTest | None:
        """Return a test for the keys that a command finds by itself, or None if it may use them all.

        A key passes if the client's ACL rules let it be read, or with `writes` changed, and if this node
        answers for its slot.
        """
        if self._sees_all_keys():
            return None
        patterns = self._client_patterns(Access.WRITE if writes else Access.READ)
        db = self.db
        if self.scope is None:
            return key_test(patterns, (lambda key: not db.is_hidden(key)) if db.has_hidden_slots else None)
        return key_test(patterns, self.scope.key_test(self.server.context))

    def key_limits(self, prefixes: Sequence[bytes]) -> KeyLimits:
        """Like `key_filter`, for an index over these prefixes: the ACL test and the slots are kept apart.

        The result has the ACL test or None, the mask of the slots to answer for, and the keys for which
        another shard has answered.
        """
        if self._sees_all_keys():
            return _NO_LIMITS
        patterns = self._client_patterns(Access.READ)
        scope = self.scope
        context = self.server.context
        permits = None if permits_all(patterns, prefixes) else key_test(patterns, None)
        if scope is not None and scope.key_test(context) is not None:
            return KeyLimits(permits, scope.covered(context), scope.answered_keys)
        if scope is None and self.db.has_hidden_slots:
            return KeyLimits(permits, ALL_SLOTS ^ self.db.hidden_bits)
        return KeyLimits(permits)

    @property
    def can_wait(self) -> bool:
        """Whether the command may block. One in a transaction, a script or a replay must finish at once."""
        return not (self.in_exec or self._is_replay)

    def run_in_steps(self, steps: Steps | Preparation) -> Reply:
        """Run a long command between those of other clients, or at once if this client cannot wait."""
        # A tracking client reads at once: an invalidation must not overtake the reply that it makes stale.
        entry = self.last_entry
        reads_keys = entry is not None and entry.names_keys and not entry.is_write
        if self.can_wait and not (reads_keys and self.tracker is not None):
            return self.server.stepping.begin(self, steps)
        return super().run_in_steps(steps)

    def ask_shards(self, query: ShardQuery) -> Reply:
        """Run a query on all shards and merge their answers.

        If another node is asking, only this shard's part is returned. The query stays on this node outside a
        cluster, in a replay, and if all its keys are in one home slot.
        """
        if self.scope is not None:
            return self.scope.answer(self.server.context, query.part) if query.by_slot else query.part()
        is_local = query.by_slot and self.home_slot is not None
        if self.server.shard_queries is None or self.is_replay or is_local:
            return super().ask_shards(query)
        readable = self._key_patterns(Access.READ)
        writable = self._key_patterns(Access.WRITE)
        return self.server.shard_queries.ask(self if self.takes_replies else None, query, readable, writable)

    def clock_ns(self) -> int:
        return self.server.context.clock_ns()

    def wait_for_keys(self, wait: KeyWait) -> Reply:
        """Block the client until a key is ready, or return the reply of a command that may not block."""
        if not self.can_wait:
            return wait.no_wait_reply
        self.server.blocked_on_keys.block(self, wait)
        return NO_REPLY

    def hand_out(self, key: bytes, elements: Sequence[bytes], *, left: bool) -> None:
        """Remember popped list elements until the client is known to have them, with `at-least-once-pops`."""
        if self.server.config.at_least_once_pops:
            self.server.pop_log.remember(self, key, elements, left=left)

    def hold_import_reply(self) -> None:
        """Delay the reply until the replicas have the write, because a MIGRATE then deletes its own copy."""
        if self.can_wait and not (self.is_link or self.is_on_plain_port):
            self.server.import_replies.hold(self)

    def wake_waiters(self, key: bytes) -> None:
        self.server.blocked_on_keys.wake(self.db, key)

    def begin_suspension(self) -> None:
        """Block the client while its long script is suspended, so that the node can do other work."""
        self.server.blocked.block(self, Blocked(BlockReason.SCRIPT))

    def end_suspension(self, reply: Reply) -> None:
        """Continue with the client's next commands. A proxy's link gets NACKs for them instead.

        A NACK returns a command to the proxy without running it, because its client may have given up.
        """
        nack_backlog(self)
        self.server.run_pending(self)


class SentinelSession(ServerSession):
    """A client of `cluster-sentinel-port`. See `sentinel_port.py`."""

    __slots__ = ()

    is_on_sentinel_port = True

    def __init__(self, server: Server, session_id: int, address: str, local_address: str) -> None:
        super().__init__(server, session_id, address, local_address)
        self.divert = server.sentinel_port.execute

    @property
    def pubsub(self) -> PubSub:
        return self.server.sentinel_pubsub


class PrimaryEndpointSession(ServerSession):
    """A client of the primary endpoint, which an embedded single shard has for tests.

    It sees a standalone Redis: after a demotion, it stays connected, and its writes get READONLY.
    """

    __slots__ = ()

    is_on_primary_endpoint = True


class PlainSession(ServerSession):
    """A client of `cluster-plain-port`. See `plain/`."""

    __slots__ = ()

    is_on_plain_port = True

    def __init__(self, server: Server, session_id: int, address: str, local_address: str) -> None:
        super().__init__(server, cluster_wide_id(server, session_id), address, local_address)
        server.plain_port.admit(self)

    @property
    def pubsub(self) -> PubSub:
        return self.server.plain_port.pubsub

    def _update_flags(self) -> None:
        """Also tell the proxy, whose fast path must check the client's changed state again."""
        super()._update_flags()
        if self.forwarding is not None:
            self.forwarding.session_changed()


class ScriptSession(ServerSession):
    """The session in which scripts run commands. It is not the caller's, so a SELECT ends with the script."""

    __slots__ = ()

    is_metered = False

    def __init__(self, server: Server) -> None:
        super().__init__(server, 0, "lua", "")
        self.authenticated = True
        self.in_exec = True

    @property
    def is_script(self) -> bool:
        return True

    @property
    def client(self) -> Session:
        run = self.server.scripts.running
        return self if run is None else run.caller

    def may_answer_with(self, elements: int) -> bool:
        """Replies go to the script, which has no output limit."""
        return True

    def send_bytes(self, data: bytes) -> None:
        """There is no connection to push anything to."""


class TimerSession(ServerSession):
    """The session in which the timers of plug-ins run. It has all permissions, and never blocks."""

    __slots__ = ()

    takes_replies = is_metered = False

    def __init__(self, server: Server) -> None:
        super().__init__(server, 0, "timer", "")
        self.user = default_user(server.acl.rules)
        self.authenticated = True
        self.in_exec = True

    def send_bytes(self, data: bytes) -> None:
        """There is no connection to push anything to."""


class ReplaySession(ServerSession):
    """The session for commands from the primary or the AOF. See `Replay`."""

    __slots__ = ("_on_end",)

    takes_replies = is_metered = False

    def __init__(
        self, server: Server, session_id: int, address: str, on_end: Callable[[Reply], None]
    ) -> None:
        super().__init__(server, session_id, address, "")
        self._on_end = on_end
        self.is_replay = True
        self.parser.restrict(False)  # lifts the limits for a client that has yet to authenticate

    def limit_input(self) -> None:
        """The limits for clients do not apply: these writes have been accepted already."""
        self.parser.limit(ULONG_MAX, ULONG_MAX)

    def begin_suspension(self) -> None:
        """The caller of `Replay.apply` holds back the following commands."""

    def end_suspension(self, reply: Reply) -> None:
        self._on_end(reply)
