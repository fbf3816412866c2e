"""Move all keys of some slots from one node to another, in batches of MIGRATE."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import trio

from shoal.cli.console.output import text_of
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError, ReplyError, UnavailableError
from shoal.cli.migration.batches import BatchSize, take_keys
from shoal.cli.migration.conflicts import Conflict, set_aside
from shoal.cli.migration.progress import ProgressDisplay
from shoal.cli.migration.throttle import Throttle
from shoal.cli.migration.value_comparison import call_asking, compare_values
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import CALL_TIMEOUT, Client, Command, Credentials
from shoal.cli.network.replies import Reply
from shoal.cli.topology.discovery import Cluster, expect_integer, expect_list
from shoal.cli.topology.peers import migration_address

_UNKNOWN: Mapping[int, int] = {}
_STUCK_AFTER = 3
_KEYS_NAMED = 5
_TRANSIENT_ERRORS = ("IOERR", "CLUSTERDOWN", "LOADING", "READONLY", "MOVED")


@dataclass(frozen=True, slots=True)
class MigrateOptions:
    """Options for MIGRATE. `batch_keys` fixes the batch size; None adapts it to the nodes' speed."""

    timeout_ms: int = 60000
    batch_keys: int | None = None
    replace: bool = False
    key_by_key: bool = False
    """Whether the operator has asked for MIGRATE, and accepts its risks."""
    rate: int = 0
    """The limit in bytes per second for all moves together, atomic ones too. 0 means none."""


@dataclass(frozen=True, slots=True)
class Route:
    """The two ends of a move."""

    source_id: str
    target_id: str
    source: Client
    target: Client
    target_address: Address


@dataclass(slots=True)
class DrainResult:
    """The number of keys moved, and the error for each slot that could not be emptied."""

    keys: int = 0
    refused: dict[int, ReplyError] = field(default_factory=dict)


async def route_between(cluster: Cluster, source_id: str, target_id: str, source: Client) -> Route:
    """Build a route. MIGRATE uses the target's address as the source knows it, which may differ from ours."""
    target = cluster.connection(target_id)
    view = cluster.view.find(source_id).view
    address = await migration_address(source, view, target, target_id)
    return Route(source_id, target_id, source, target, address)


class KeyMover:
    """Moves the keys of slots that are already open or already owned by the target.

    A key with different values on the two nodes fails its slot, unless there is a list for `conflicts`.
    """

    def __init__(
        self,
        options: MigrateOptions,
        credentials: Credentials,
        progress: ProgressDisplay,
        conflicts: list[Conflict] | None = None,
    ) -> None:
        self._conflicts = conflicts
        self._options = options
        self._credentials = credentials
        self._progress = progress
        self._batch = BatchSize(options.batch_keys)
        self.throttle = Throttle(options.rate)

    async def drain(
        self,
        route: Route,
        slots: Sequence[int],
        *,
        target_owns: bool = False,
        sizes: Mapping[int, int] = _UNKNOWN,
    ) -> DrainResult:
        """Migrate until these slots are empty on the source, skipping any slot that fails.

        Progress is based on the source's key counts, because it may move more keys than it was asked to.
        `sizes` has the memory of the slots, from which the bytes of a batch are estimated.
        """
        replies = await route.source.call_many([item for slot in slots for item in self._list_commands(slot)])
        waiting: dict[int, list[bytes]] = {}
        held: dict[int, int] = {}
        for slot, names, total in zip(slots, replies[::2], replies[1::2], strict=True):
            held[slot] = self._record_keys(waiting, slot, names, total)
        before = sum(held.values())
        key_bytes = {slot: sizes.get(slot, 0) / max(keys, 1) for slot, keys in held.items()}
        refused = dict[int, ReplyError]()
        guard = StuckGuard(route)
        while waiting:
            await self.throttle.wait()
            largest = max(key_bytes[slot] for slot in waiting)
            batch = list(take_keys(waiting, self.throttle.keys_per_batch(self._batch.keys, largest)))
            commands: list[Command] = []
            for slot, keys in batch:
                commands += [
                    self._migrate(route, keys, replace=self._options.replace),
                    *self._list_commands(slot),
                ]
            started = trio.current_time()
            replies = await route.source.call_many(commands, timeout=self._timeout(len(batch)))
            seconds = trio.current_time() - started
            moved = 0
            size = 0.0
            for (slot, keys), sent, names, total in zip(
                batch, replies[::3], replies[1::3], replies[2::3], strict=True
            ):
                try:
                    if is_busykey(sent):
                        await self._resolve_duplicates(route, slot, keys, target_owns=target_owns)
                        names, total = await route.source.call_many(self._list_commands(slot))
                    else:
                        raise_migrate_error(sent, slot, route, self._options)
                except ReplyError as refusal:
                    refused[slot] = refusal
                left = self._record_keys(waiting, slot, names, total)
                moved += held[slot] - left
                size += (held[slot] - left) * key_bytes[slot]
                held[slot] = left
                if slot in refused:
                    waiting.pop(slot, None)
                guard.check(slot, keys, waiting.get(slot, []))
            self._batch.adapt(sum(len(keys) for _, keys in batch), seconds)
            self.throttle.spend(size)
            self._progress.keys(moved, round(size), round(size))
        return DrainResult(before - sum(held.values()), refused)

    async def _resolve_duplicates(
        self, route: Route, slot: int, keys: Sequence[bytes], *, target_owns: bool
    ) -> None:
        """Handle BUSYKEY. Equal copies remain when a move is interrupted before the source deletes its keys.

        The owner's value always survives, because a client may write to it after the comparison.
        """
        outcomes = await compare_values(route.source, route.target, keys)
        if differing := [key for key, is_equal in outcomes.items() if not is_equal]:
            if self._conflicts is None:
                raise _conflict_error(route, slot, differing)
            if target_owns:
                await set_aside(route.source, differing, "RENAME", self._conflicts)
            else:  # RENAME could take away a key that a client has just created after ASK
                await set_aside(route.target, differing, "COPY", self._conflicts)
        if target_owns and self._conflicts is not None:
            deleted = await self._find_refused(route, [key for key in keys if key not in outcomes])
            await set_aside(route.source, deleted, "RENAME", self._conflicts)
        if target_owns:
            replies = await call_asking(route.source, [("UNLINK", key) for key in outcomes if outcomes[key]])
        else:
            command = self._migrate(route, keys, replace=True)
            replies = await route.source.call_many([command], timeout=self._timeout(1))
        for reply in replies:
            raise_migrate_error(reply, slot, route, self._options)

    async def _find_refused(self, route: Route, keys: Sequence[bytes]) -> list[bytes]:
        """Migrate these keys one at a time, and return those that get BUSYKEY.

        An owner refuses the copy from an unanswered MIGRATE even if a client has deleted the key since.
        """
        commands = [self._migrate(route, [key], replace=False) for key in keys]
        replies = await route.source.call_many(commands, timeout=self._timeout(1))
        return [key for key, reply in zip(keys, replies, strict=True) if is_busykey(reply)]

    def _timeout(self, batches: int) -> float:
        return CALL_TIMEOUT + batches * self._options.timeout_ms / 1000

    def _list_commands(self, slot: int) -> tuple[Command, Command]:
        """The commands that list some keys of a slot and count all of them."""
        return ("CLUSTER", "GETKEYSINSLOT", slot, self._batch.keys), ("CLUSTER", "COUNTKEYSINSLOT", slot)

    def _record_keys(self, waiting: dict[int, list[bytes]], slot: int, names: Reply, total: Reply) -> int:
        """Store the replies to `_list_commands` in `waiting`, and return the key count."""
        keys = [
            key for key in expect_list(names, f"listing the keys of slot {slot}") if isinstance(key, bytes)
        ]
        waiting.pop(slot, None)
        if keys:
            waiting[slot] = keys
        return expect_integer(total, f"counting the keys of slot {slot}")

    def _migrate(self, route: Route, keys: Sequence[bytes], *, replace: bool) -> Command:
        flags = ("REPLACE",) if replace else ()
        return migrate_command(route.target_address, keys, self._options.timeout_ms, flags, self._credentials)


def _conflict_error(route: Route, slot: int, keys: Sequence[bytes]) -> ReplyError:
    more = [f"... and {len(keys) - _KEYS_NAMED} more"] if len(keys) > _KEYS_NAMED else []
    return ReplyError(
        f"slot {slot}, {route.source.address} to {route.target.address}: BUSYKEY, {count(len(keys), 'key')} "
        "with different values on the two nodes, or with values that the user may not read; "
        "run again with --replace to overwrite the target's by the source's, or run shoal fix to keep both",
        [*(f"- {text_of(key)}" for key in keys[:_KEYS_NAMED]), *more],
    )


def migrate_command(
    target: Address,
    keys: Sequence[bytes],
    timeout_ms: int,
    flags: Sequence[str],
    credentials: Credentials,
) -> Command:
    """Build a MIGRATE of several keys. `flags` are options such as REPLACE."""
    login = authentication(credentials)
    return ("MIGRATE", target.host, target.port, "", 0, timeout_ms, *flags, *login, "KEYS", *keys)


class StuckGuard:
    """Detects a source that reports keys as moved but keeps them, which would cause an endless loop."""

    def __init__(self, route: Route) -> None:
        self._route = route
        self._repeats: dict[int, int] = {}

    def check(self, slot: int, sent: Sequence[bytes], left: Sequence[bytes]) -> None:
        """Raise CliError if the slot's first key has survived several MIGRATEs in a row."""
        repeated = bool(left) and left[0] == sent[0]
        self._repeats[slot] = self._repeats.get(slot, 0) + 1 if repeated else 0
        if self._repeats[slot] >= _STUCK_AFTER:
            raise CliError(
                f"{self._route.source.address} keeps listing the same keys of slot {slot} after moving them; "
                "look at its log"
            )


def authentication(credentials: Credentials) -> tuple[str, ...]:
    """The AUTH or AUTH2 arguments of MIGRATE."""
    if credentials.password is None:
        return ()
    if credentials.user is None:
        return ("AUTH", credentials.password)
    return ("AUTH2", credentials.user, credentials.password)


def is_busykey(reply: Reply) -> bool:
    """Whether MIGRATE failed because a key already exists on the target."""
    return isinstance(reply, ReplyError) and "BUSYKEY" in str(reply)


def raise_migrate_error(reply: Reply, slot: int, route: Route, options: MigrateOptions) -> None:
    """If MIGRATE failed, raise an error that says how to proceed."""
    if not isinstance(reply, ReplyError):
        return
    text = str(reply)
    where = f"slot {slot}, {route.source.address} to {route.target.address}"
    if reply.code == "IOERR":
        raise UnavailableError(
            f"{where}: no answer from the target within {options.timeout_ms} ms ({text}); check that the "
            "source can reach it, or run again, perhaps with a greater --timeout"
        )
    if any(item in text for item in _TRANSIENT_ERRORS):
        raise UnavailableError(f"{where}: {text}")
    raise ReplyError(f"{where}: {text}")
