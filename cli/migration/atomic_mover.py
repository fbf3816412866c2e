"""Let two nodes move slots by themselves, and watch them.

The tool is not part of the protocol. If it is interrupted, it cancels the migration. If it is killed, the
nodes finish it.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

import trio

from shoal.cli.errors import CliError, ReplyError, UnavailableError
from shoal.cli.migration.key_mover import Route
from shoal.cli.migration.progress import ProgressDisplay
from shoal.cli.network.client import Client, Credentials, connected
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import Cluster
from shoal.cli.topology.migrations import Dialect, Migration, find_dialect, read_migrations
from shoal.cluster.slot_sets import bits_of, ranges_of

_FIRST_POLL_SECONDS = 0.005
_MAX_POLL_SECONDS = 0.2
_CANCEL_TIMEOUT = 5.0
_REFUSALS = ("handshake", "AUTH", "Failed to process", "SETSLOT", "not in sync")
_TRANSIENT = ("Connection lost", "connect", "failover", "Timed out", "no longer owned")
"""Words in the message of a failed migration."""


class NotAtomicError(CliError):
    """The nodes cannot move these slots atomically, but may be able to move them key by key."""


async def common_dialect(cluster: Cluster, route: Route) -> Dialect | None:
    """Return the migration commands (Redis's or Valkey's) that both shards support, or None.

    The replicas count too, because one may have to finish the migration.
    """
    ids = [route.source_id, route.target_id]
    ids += [replica.id for node_id in ids for replica in cluster.view.replicas_of(node_id)]
    dialects = set(await for_each([cluster.connection(node_id) for node_id in ids], find_dialect))
    return dialects.pop() if len(dialects) == 1 else None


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

    async def move(self, slots: Sequence[int], expected_keys: int) -> Migration:
        """Move all slots or none. Raises NotAtomicError, UnavailableError or another CliError."""
        bits = bits_of(slots)
        earlier = {each.name for each in await read_migrations(self._driver, self._dialect)}
        await self._start(bits)
        try:
            return await self._watch(bits, earlier, expected_keys)
        except BaseException:
            with trio.move_on_after(_CANCEL_TIMEOUT, shield=True), suppress(CliError):
                await self._cancel(bits, earlier)
            raise

    async def _start(self, slots: int) -> None:
        bounds = [slot for pair in ranges_of(slots) for slot in pair]
        try:
            if self._dialect is Dialect.VALKEY:
                await self._driver.call(
                    "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *bounds, "NODE", self._route.target_id
                )
            else:
                await self._driver.call("CLUSTER", "MIGRATION", "IMPORT", *bounds)
        except ReplyError as error:
            raise NotAtomicError(f"{self._where}: {error}") from None

    async def _find(self, node: Client, slots: int, earlier: set[str]) -> Migration:
        """Find the migration that we have started. `earlier` names those that were listed before."""
        for each in await read_migrations(node, self._dialect):
            if each.name not in earlier and (each.slots, each.target) == (slots, self._route.target_id):
                return each
        raise UnavailableError(f"{self._where}: {node.address} no longer lists the migration")

    async def _watch(self, slots: int, earlier: set[str], expected_keys: int) -> Migration:
        """Poll a migration and show its progress until it succeeds. Raise if it fails or stalls."""
        started = trio.current_time()
        healthy_at = started
        keys = 0
        size = 0
        while True:
            await _pause(started)
            migration = await self._find(self._driver, slots, earlier)
            if migration.has_succeeded and not migration.copied_bytes:
                migration = replace(migration, copied_keys=expected_keys)
            self._progress.keys(migration.copied_keys - keys, migration.copied_bytes - size)
            keys = migration.copied_keys
            size = migration.copied_bytes
            if migration.has_succeeded:
                return migration
            if not migration.is_running:
                self._progress.keys(-keys, -size)
                raise await self._explain(migration)
            if not migration.message:
                healthy_at = trio.current_time()
            elif trio.current_time() - healthy_at > self._timeout:
                raise CliError(f"{self._where}: {migration.message}; see shoal check")

    async def _explain(self, migration: Migration) -> CliError:
        """Turn a failed migration into the error that tells the caller to fall back, retry or stop.

        A Valkey target gives up by closing the connection, so its reason has to be fetched.
        """
        message = migration.message or f"the migration was {migration.state}"
        if "Connection lost" in message:
            for each in await read_migrations(self._route.target, self._dialect):
                if each.name == migration.name and each.message:
                    message = each.message
        if any(word in message for word in _REFUSALS):
            return NotAtomicError(f"{self._where}: {message}")
        kind = UnavailableError if any(word in message for word in _TRANSIENT) else CliError
        return kind(f"{self._where}: {message}")

    async def _cancel(self, slots: int, earlier: set[str]) -> None:
        """Cancel our migration, on a new connection.

        Redis would retry a failed migration. Valkey can only cancel all migrations of a source.
        """
        async with connected(self._driver.address, self._credentials) as node:
            migration = await self._find(node, slots, earlier)
            (reply,) = await node.call_many([("CLUSTER", "MIGRATION", "CANCEL", "ID", migration.name)])
            if isinstance(reply, ReplyError) and migration.is_running:
                await node.call("CLUSTER", "CANCELSLOTMIGRATIONS")


async def _pause(started: float) -> None:
    """Sleep between two polls, longer as the wait goes on."""
    await trio.sleep(min(_FIRST_POLL_SECONDS + (trio.current_time() - started) / 20, _MAX_POLL_SECONDS))
