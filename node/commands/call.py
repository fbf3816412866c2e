"""`Call`, the context that every command receives, and `KeyWait`, its request to block.

A database that migrates as a whole has module data of its own. The others share that of the dataset.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection, Generator, Iterable, Mapping, Sequence
from random import Random
from typing import Any, NamedTuple, TypeAlias, TypeVar, cast

from shoal.node.commands.origins import Releases
from shoal.node.commands.shard_query import Answers, ShardQuery
from shoal.node.dataset.database import Database
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.subscriptions import IndexFactory
from shoal.node.dataset.types.compact_encodings import EncodingLimits
from shoal.node.dataset.types.module_values import DATA_CLASSES, OWN_DATA, ModuleData
from shoal.node.resp.limits import MAX_BULK_BYTES
from shoal.node.resp.replies import NULL_ARRAY, CommandError, Reply
from shoal.support.lazy_dataclasses import dataclass

D = TypeVar("D", bound=ModuleData)

Steps: TypeAlias = Generator[None, None, Reply]
"""A command's work. It yields where other clients may run, and returns the reply."""
Preparation: TypeAlias = Generator[None, None, Callable[[], Reply]]
"""Steps that prepare a write, and return it. After a pause, the command must pass all gates again."""


class KeyLimits(NamedTuple):
    """The parts of `Call.key_filter`, for an index that tests many keys at once. A key must pass all."""

    permits: Callable[[bytes], bool] | None = None
    """The client's ACL rules, or None if they permit all keys in question."""
    slots: int | None = None
    """A bit for each slot that counts, or None if all do."""
    left_out: Collection[bytes] = ()


@dataclass(slots=True)
class KeyWait:
    """A command's request to block its client until one of `keys` is ready.

    `serve` is called with a key once it holds a value of type `kind`. This happens after the command,
    transaction or script that wrote the key, in the order in which clients blocked. `serve` does the
    command's work, propagates a non-blocking equivalent and returns the reply. If there is nothing to serve
    after all, it changes nothing and returns NO_REPLY.
    """

    keys: tuple[bytes, ...]
    kind: type
    serve: Callable[[bytes], Reply]
    timeout_ms: int
    """0 means no timeout."""
    timeout_reply: Reply = NULL_ARRAY
    no_wait_reply: Reply = NULL_ARRAY
    """The reply where blocking is not allowed: in a transaction, a script or a replayed command."""
    destination: bytes | None = None
    """Another key that `serve` writes, as in BLMOVE."""
    gone: CommandError | None = None
    """The reply when a key is deleted or changes its type. With None, the client stays blocked."""
    needs_keys: bool = False
    """Whether `serve` uses all keys. Then it is also called when one is deleted or changes its type."""
    retry_at: Callable[[bytes], int | None] | None = None
    """Returns the Unix time in milliseconds when `serve` may succeed although the key is unchanged."""


AS_TYPED: list[tuple[bytes, ...]] = []
"""A marker for `Call.propagated`: send the command to replicas although it changed no data."""


class Call:
    """A client's access to the dataset. All commands of one client receive the same object.

    `propagated` holds the commands that go to replicas and the AOF instead of the original. With None, the
    original is propagated if it changed anything.

    The methods that concern the client or the cluster describe a standalone node without limits here. The
    server's session is a subclass that overrides them.
    """

    __slots__ = ("db", "encoding_limits", "keyspace", "propagated", "replays_own_data", "rng")

    def __init__(self, keyspace: Keyspace, rng: Random, encoding_limits: EncodingLimits) -> None:
        self.keyspace = keyspace
        self.db: Database = keyspace.databases[0]
        self.rng = rng
        self.encoding_limits = encoding_limits
        self.propagated: list[tuple[bytes, ...]] | None = None
        self.replays_own_data = False
        """Whether the replayed command came with the prefix OWN-DATA. See `propagate_data`."""

    @property
    def now_ms(self) -> int:
        """Unix milliseconds, the same for every command of a turn."""
        return self.keyspace.now_ms

    @property
    def steady_ms(self) -> int:
        """The turn's time on the monotonic clock, for intervals. See `Keyspace`."""
        return self.keyspace.steady_ms

    @property
    def is_primary(self) -> bool:
        return True

    @property
    def is_replaying(self) -> bool:
        """Whether the command is replayed from the primary or the AOF, and so was already checked."""
        return self.keyspace.is_replaying

    obeys_stream = is_replaying
    """Another name of `is_replaying`, which the page on plug-ins documents."""

    def propagate(self, *args: bytes) -> None:
        """Propagate this command instead of the original. Several are wrapped in a transaction.

        Use it when the effect depends on time, randomness or existing data: a TTL becomes PEXPIREAT, and SPOP
        becomes SREM. A command may skip the call while `keyspace.is_propagating` is false.
        """
        if self.propagated is None:
            self.propagated = []
        self.propagated.append(args)

    @property
    def is_clustered(self) -> bool:
        """Whether cluster mode is on, so that a key that the command computes may be on another node."""
        return False

    @property
    def has_slots(self) -> bool:
        """False on a cluster node that owns no slot, such as a replica or an empty node."""
        return True

    @property
    def has_databases(self) -> bool:
        """Whether this client may use databases other than 0.

        In a cluster, that needs `cluster-single-shard`, or the built-in proxy with `cluster-whole-databases`.
        """
        return True

    def emulates(self, releases: Releases) -> bool:
        """Whether this client must take the node for one of these releases, by the directive `emulate`.

        Only for an effect that differs there. A declaration says what they refuse, and how they reply.
        """
        return False

    @property
    def emulates_valkey(self) -> bool:
        """Whether the directive `emulate` names Valkey, so that its own options are accepted.

        A gate has already refused those that the emulated version lacks.
        """
        return False

    @property
    def emulates_redis(self) -> bool:
        """Whether the directive `emulate` names Redis, so that a module refuses what Redis 8 refuses."""
        return False

    def may_cross_slots(self, command: str) -> bool:
        """Whether this command may use keys of other slots.

        A cluster with a single shard allows it, and counts the call under the name `command`.
        """
        return True

    @property
    def protocol(self) -> int:
        """The client's version of RESP, for a reply whose shape depends on it."""
        return 2

    @property
    def directive_values(self) -> Mapping[str, Any]:
        """The configuration, for the directives of plug-ins."""
        return {}

    def change_directive(self, name: str, text: str) -> None:
        """Set a directive while the node runs, for a plug-in's `Setting.set`."""
        raise CommandError("ERR there is no configuration to change")

    @property
    def max_bulk_bytes(self) -> int:
        """`proto-max-bulk-len`, the longest string that the command may build. A replay has no limit."""
        if self.is_replaying:
            return sys.maxsize
        limit: int = self.directive_values.get("proto_max_bulk_len", MAX_BULK_BYTES)
        return limit

    @property
    def has_own_data(self) -> bool:
        """Whether the command uses its database's own `ModuleData`, instead of that of the dataset.

        A replayed command does so only if it came with the prefix OWN-DATA. See `cluster_mode/own_data.py`.
        """
        return self.replays_own_data if self.keyspace.is_replaying else self.db.has_own_data

    def propagate_data(self, *args: bytes) -> None:
        """`propagate` a change to module data, with the prefix OWN-DATA if that is the database's own."""
        self.propagate(*((OWN_DATA, *args) if self.has_own_data else args))

    def module_data(self, cls: type[D]) -> D:
        """Return a plug-in's data that belongs to no key. Do not keep it: a full sync replaces it."""
        if not (cls.is_per_database and self.has_own_data):
            return self.shared_data(cls)
        if cls not in self.keyspace.own_data.get(self.db.index, ()):
            self.db.add_own_data(cls())
        return cast(D, self.keyspace.own_data[self.db.index][cls])

    def shared_data(self, cls: type[D]) -> D:
        """Return the `module_data` that belongs to the whole dataset. It is created on first use."""
        data = self.keyspace.module_data.get(cls)
        if data is None:
            if cls not in DATA_CLASSES.values():
                raise TypeError(f"{cls.__qualname__} is not a registered type")
            data = self.keyspace.module_data[cls] = cls()
        return data  # type: ignore[return-value]  # `cast` would cost a call

    def module_data_changed(self, *, keeps_indexes: bool = False) -> None:
        """Record a change to such data, so that the command is propagated and its indexes are built.

        `keeps_indexes` says that it defines the same ones as before, which spares a look at each database.
        """
        if keeps_indexes:
            self.keyspace.module_data_changes += 1
        else:
            self.keyspace.set_module_data(self.keyspace.module_data)
        self.keyspace.changes += 1

    def databases_with(self, factory: IndexFactory) -> list[Database]:
        """Return the databases that have this index. A timer finds its work that way."""
        return [db for db in self.keyspace.databases if factory in db.indexes.by_factory]

    def refill_index(self, factory: IndexFactory) -> None:
        """Give the index of each database all keys again, after a change to what it takes from them."""
        for database in self.databases_with(factory):
            database.fill_index(factory)

    def may_answer_with(self, elements: int) -> bool:
        """Whether a reply of this many elements fits the client's output limit.

        Call it when the data does not bound the reply, as in sampling with repeats. If it returns False, the
        client is disconnected and the reply is discarded.
        """
        return True

    def has_room_for(self, size: int, kept: int = 0) -> bool:
        """Whether `size` more bytes of data fit within `maxmemory`, after any eviction.

        Ask before a short command reserves much memory. `kept` is the present size of a value that grows.
        """
        return True

    def may_read_every_key(self, *args: bytes) -> bool:
        """Whether the client's ACL rules let this command read any key, as SORT BY needs to."""
        return True

    def require_keys(self, keys: Iterable[bytes]) -> None:
        """Raise NOPERM unless the client may use these keys, which the command has found by itself.

        Every command needs the permission to read them, and one with `Flag.WRITE` also that to write them.
        """

    def require_prefixes(self, prefixes: Sequence[bytes]) -> None:
        """Like `require_keys`, for every possible key that begins with one of the prefixes."""

    def key_filter(self, *, writes: bool = False) -> Callable[[bytes], bool] | None:
        """Return a test for the keys that a command finds by itself, or None if it may use them all.

        A key passes if the client's ACL rules let the command read it, or with `writes` change it, and if
        this node answers for its slot.
        """
        return None

    def key_limits(self, prefixes: Sequence[bytes]) -> KeyLimits:
        """Return what keeps the command from reading some of the keys with these prefixes."""
        return KeyLimits()

    def run_in_steps(self, steps: Steps | Preparation) -> Reply:
        """Run a long read between other clients' commands. The command must return the result.

        Steps of a `Preparation` return a function, which is then called for the reply.
        Where a client cannot wait, as in a transaction or a script, the steps follow each other at once.
        """
        try:
            while True:
                next(steps)
        except StopIteration as end:
            return cast(Reply, end.value() if callable(end.value) else end.value)

    @property
    def can_wait(self) -> bool:
        """Whether other clients may run between the steps of this command."""
        return False

    def ask_shards(self, query: ShardQuery) -> Reply:
        """Run a query on all shards and merge their answers. The command must return the result."""
        return query.merge(Answers([query.part()]))

    def clock_ns(self) -> int:
        """Read a monotonic clock that also moves during a command. Use it only for time limits."""
        return self.keyspace.steady_ms * 1_000_000

    def wait_for_keys(self, wait: KeyWait) -> Reply:
        """Block the client if that is allowed. The command must return the result."""
        return wait.no_wait_reply

    def hand_out(self, key: bytes, elements: Sequence[bytes], *, left: bool) -> None:
        """Report elements that have left a list and exist only in the reply.

        With `at-least-once-pops`, the server pushes them back if the client may not have received them.
        `left` says whether they came from the head.
        """

    def hold_import_reply(self) -> None:
        """Delay the reply until the replicas have the write, because a MIGRATE then deletes its own copy."""

    def wake_waiters(self, key: bytes) -> None:
        """Let clients that are blocked on this key try again, after a change that WATCH does not see."""

    def propagate_as_typed(self) -> None:
        """Send the original command to replicas although it changed no data, as PUBLISH does."""
        self.propagated = AS_TYPED
