"""Let two nodes move slots by themselves, and watch them.

The tool is not part of the protocol. If it is interrupted, it cancels the migration. If it is killed, the
nodes finish it.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

import trio

from shoal.cli.errors import CliError, MoveCancelledError, ReplyError, UnavailableError
from shoal.cli.migration.hidden_keys import count_in_hidden_slots
from shoal.cli.migration.key_mover import Route
from shoal.cli.migration.progress import ProgressDisplay
from shoal.cli.migration.sharded_databases import count_in_other_databases
from shoal.cli.network.client import Client, Credentials, connected
from shoal.cli.topology.discovery import Cluster, parse_info_reply, read_node
from shoal.cli.topology.key_counts import count_keys
from shoal.cli.topology.migrations import Dialect, Migration, find_dialect, read_migrations
from shoal.cluster.slot_sets import bits_of, ranges_of
from shoal.support.error_codes import ErrorCode
from shoal.support.error_texts import KnownError

_FIRST_POLL_SECONDS = 0.005
_MAX_POLL_SECONDS = 0.2
_CANCEL_TIMEOUT = 5.0


class Amount(NamedTuple):
    """The keys of some slots, and their memory in bytes."""

    keys: int
    memory: int


class RefusedError(CliError):
    """The nodes have not moved the slots atomically. `code` says why, and is never INTERRUPTED."""

    def __init__(self, text: str, code: ErrorCode) -> None:
        super().__init__(text)
        self.code = code


async def common_dialect(cluster: Cluster, route: Route) -> Dialect | None:
    """Return the migration commands (Redis's or Valkey's) that both shards support, or None.

    The replicas count too, because one may have to finish the migration.
    """
    ids = [route.source_id, route.target_id]
    ids += [replica.id for node_id in ids for replica in cluster.view.replicas_of(node_id)]
    try:
        # One at a time, because an error would cancel concurrent calls and break their connections.
        dialects = {await find_dialect(cluster.connection(node_id)) for node_id in ids}
    except ReplyError as error:
        raise RefusedError(str(error), ErrorCode.NOT_READY) from None
    return dialects.pop() if len(dialects) == 1 else None


async def cancel_migration(node: Client, migration: Migration, *, is_source: bool) -> None:
    """Cancel a migration on one of its nodes. Valkey can only cancel all migrations of a source."""
    (reply,) = await node.call_many([("CLUSTER", "MIGRATION", "CANCEL", "ID", migration.name)])
    if isinstance(reply, ReplyError) and is_source and migration.is_running:
        (reply,) = await node.call_many([("CLUSTER", "CANCELSLOTMIGRATIONS")])
        if isinstance(reply, ReplyError) and reply.code == "NOPERM":
            raise reply


class AtomicMover:
    """Runs migrations on one route. `timeout` is how many seconds one may stall after a failure."""

    def __init__(
        self,
        route: Route,
        dialect: Dialect,
        credentials: Credentials,
        progress: ProgressDisplay,
        timeout: float,
    ) -> None:
        self._route = route
        self._dialect = dialect
        self._credentials = credentials
        self._progress = progress
        self._timeout = timeout
        self._driver = route.source if dialect is Dialect.VALKEY else route.target
        self._where = f"{route.source.address} to {route.target.address}"

    async def wait_until_idle(self, slots: Sequence[int]) -> None:
        """Wait until neither node has a migration of these slots, not even from another tool."""
        bits = bits_of(slots)
        started = trio.current_time()
        for node in (self._route.source, self._route.target):
            while any(
                each.is_running and each.slots & bits for each in await read_migrations(node, self._dialect)
            ):
                if trio.current_time() - started > self._timeout:
                    raise CliError(f"{node.address} is still migrating some of the slots; see shoal check")
                await _pause(started)

    async def can_limit_rate(self) -> bool:
        """Whether the source's CLUSTER HELP lists RATE for MIGRATESLOTS."""
        (lines,) = await self._route.source.call_many([("CLUSTER", "HELP")])
        texts = [line for line in lines if isinstance(line, bytes)] if isinstance(lines, list) else []
        return self._dialect is Dialect.VALKEY and any(b"[RATE " in line for line in texts)

    async def move(self, slots: Sequence[int], expected: Amount, rate: int = 0) -> Migration:
        """Move all slots or none. Raises RefusedError, UnavailableError or another CliError."""
        bits = bits_of(slots)
        await self._refuse_stray_keys(slots)
        earlier = {each.name for each in await read_migrations(self._driver, self._dialect)}
        refusal = None
        try:
            if (refusal := await self._start(bits, rate)) is not None:
                raise refusal
            return await self._watch(bits, earlier, expected)
        except BaseException:
            if refusal is None:  # it may have started even if we have not read the reply
                with trio.move_on_after(_CANCEL_TIMEOUT, shield=True), suppress(CliError):
                    await self._cancel(bits, earlier)
            raise

    async def _refuse_stray_keys(self, slots: Sequence[int]) -> None:
        """Raise RefusedError if the target already has keys of the slots. They may be the only copies.

        Redis would delete them, and Valkey would crash. Shoal refuses the migration itself.
        """
        target = self._route.target
        (server,) = await target.call_many([("INFO", "server")])
        if "shoal_version" in parse_info_reply(server):
            return
        try:
            occupied = await _occupied_slots(target, slots)
        except ReplyError as refusal:
            problem = f"Cannot check for stray keys that an atomic move would delete. {refusal}"
            raise RefusedError(problem, ErrorCode.NOT_READY) from None  # a count tells after a trim has ended
        if not occupied:
            return
        problem = f"{self._where}: the target has keys in slot {min(occupied)}"
        if await self._imports_or_owns(bits_of(occupied)):
            raise RefusedError(f"{problem} from another migration", ErrorCode.NOT_READY)
        raise RefusedError(f"{problem}; run shoal fix --search-multiple-owners", ErrorCode.FAILED)

    async def _imports_or_owns(self, slots: int) -> bool:
        """Whether the target is importing some of these slots atomically, or has just finished that."""
        target = self._route.target
        migrations = await read_migrations(target, self._dialect)
        if any(each.is_running and each.slots & slots for each in migrations):
            return True
        node = await read_node(target)
        return bool(node.entry.slot_bits & slots)

    async def _start(self, slots: int, rate: int) -> RefusedError | None:
        """Start a migration. Returns the error if the node refuses."""
        limit = ("RATE", rate) if rate else ()
        bounds = [slot for pair in ranges_of(slots) for slot in pair]
        try:
            if self._dialect is Dialect.VALKEY:
                await self._driver.call(
                    "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *bounds, "NODE", self._route.target_id, *limit
                )
            else:
                await self._driver.call("CLUSTER", "MIGRATION", "IMPORT", *bounds)
        except ReplyError as error:
            return RefusedError(f"{self._where}: {error}", _code_of_refused_start(error))
        return None

    async def _find(self, node: Client, slots: int, earlier: set[str]) -> Migration:
        """Find the migration that we have started. `earlier` names those that were listed before."""
        for each in await read_migrations(node, self._dialect):
            if each.name not in earlier and (each.slots, each.target) == (slots, self._route.target_id):
                return each
        raise UnavailableError(f"{self._where}: {node.address} no longer lists the migration")

    async def _watch(self, slots: int, earlier: set[str], expected: Amount) -> Migration:
        """Poll a migration and show its progress until it succeeds. Raise if it fails or stalls."""
        started = trio.current_time()
        healthy_at = started
        shown = (0, 0, 0)
        was_delayed = False
        while True:
            await _pause(started)
            migration = await self._find(self._driver, slots, earlier)
            if migration.has_succeeded and not migration.copied_bytes:
                migration = replace(migration, copied_keys=expected.keys)
            done = _amounts_done(migration, expected)
            self._progress.keys(*(now - before for now, before in zip(done, shown, strict=True)))
            shown = done
            if migration.has_succeeded:
                return migration
            if not migration.is_running:
                raise await self._explain(migration)
            is_delayed = KnownError.REPLICA_IS_SYNCING.matches(migration.message)
            if is_delayed and not was_delayed:
                self._progress.warn(f"{self._where}: the move waits for a replica that is syncing.")
            was_delayed = is_delayed
            if is_delayed or not migration.message:
                healthy_at = trio.current_time()
            elif trio.current_time() - healthy_at > self._timeout:
                raise CliError(f"{self._where}: {migration.message}; see shoal check")

    async def _explain(self, migration: Migration) -> CliError:
        """Turn a migration that has ended without success into an error.

        A Valkey target gives up by closing the connection, so its reason has to be fetched.
        """
        if migration.error_code is ErrorCode.INTERRUPTED:
            for each in await read_migrations(self._route.target, self._dialect):
                if each.name == migration.name and each.error_code not in (None, ErrorCode.INTERRUPTED):
                    migration = each
        if migration.was_cancelled:
            return MoveCancelledError(f"{self._where}: the migration was cancelled")
        text = f"{self._where}: {migration.message or f'the migration was {migration.state}'}"
        if migration.error_code is None:
            return CliError(text)
        if migration.error_code is ErrorCode.INTERRUPTED:
            return UnavailableError(text)
        return RefusedError(text, migration.error_code)

    async def _cancel(self, slots: int, earlier: set[str]) -> None:
        """Cancel our migration, on a new connection. Redis would retry one that has failed."""
        async with connected(self._driver.address, self._credentials) as node:
            migration = await self._find(node, slots, earlier)
            await cancel_migration(node, migration, is_source=self._dialect is Dialect.VALKEY)


def _amounts_done(migration: Migration, expected: Amount) -> tuple[int, int, int]:
    """Return the keys, the bytes in transit and the memory that a migration has moved so far.

    Only Shoal reports any before the end.
    """
    if migration.has_succeeded:
        return migration.copied_keys, migration.copied_bytes or expected.memory, expected.memory
    if not migration.is_running:
        return 0, 0, 0
    progress = migration.progress
    share = progress.share if progress else min(migration.copied_keys / max(expected.keys, 1), 1)
    return migration.copied_keys, migration.copied_bytes, int(share * expected.memory)


async def _occupied_slots(link: Client, slots: Sequence[int]) -> set[int]:
    """Return those of the slots in which a node has keys. Raises ReplyError if it does not say."""
    counts = await count_keys(link, slots)
    listed = {slot for slot, keys in zip(slots, counts, strict=True) if keys}
    listed.update(await count_in_other_databases(link, slots))
    node = await read_node(link)
    if not (listed or node.cluster_info):
        raise ReplyError(f"{link.address} refuses CLUSTER INFO, which tells whether it hides keys")
    hidden = await count_in_hidden_slots(link, node, slots)
    return listed | hidden.keys()


def _code_of_refused_start(error: ReplyError) -> ErrorCode:
    """Classify the reply to the command that starts a migration.

    The plan was valid. So unless the command itself is refused, a node's view is behind, or another migration
    is in the way.
    """
    if error.code == "NOPERM":
        return ErrorCode.DENIED
    if KnownError.UNKNOWN_SUBCOMMAND.matches(error):
        return ErrorCode.UNSUPPORTED
    return ErrorCode.NOT_READY


async def _pause(started: float) -> None:
    """Sleep between two polls, longer as the wait goes on."""
    await trio.sleep(min(_FIRST_POLL_SECONDS + (trio.current_time() - started) / 20, _MAX_POLL_SECONDS))
