"""Observe the slots and keys that move between nodes.

A node's atomic slot migrations are read with the commands of Valkey 9 or those of Redis 8.4.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

import trio

from shoal.cli.console.output import Printer, text_of
from shoal.cli.console.wording import count
from shoal.cli.errors import ReplyError
from shoal.cli.network.client import Client
from shoal.cli.network.replies import Reply
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import Cluster, expect_list
from shoal.cli.topology.info_fields import parse_info
from shoal.cli.topology.move_progress import Progress, extrapolate
from shoal.cli.topology.views import LiveNode, NodeEntry, Topology, parse_slot_ranges
from shoal.support.error_codes import ErrorCode, parse_code
from shoal.support.error_texts import KnownError, code_of_migration_failure

_POLL_SECONDS = 0.05

_FIELDS = ("run_id", "cmdstat_restore-asking", "cmdstat_restore-keys")
"""The commands with which MIGRATE delivers keys. A restart resets their statistics, but changes `run_id`."""


class Dialect(Enum):
    """A set of commands. The value is the one that lists the migrations."""

    VALKEY = ("CLUSTER", "GETSLOTMIGRATIONS")
    REDIS = ("CLUSTER", "MIGRATION", "STATUS", "ALL")


@dataclass(frozen=True, slots=True)
class Migration:
    """One node's report on a migration. Only Shoal counts keys and bytes."""

    name: str
    slots: int
    source: str
    target: str
    state: str
    message: str
    copied_keys: int
    copied_bytes: int
    error_code: ErrorCode | None = None
    """Why it has failed, if it has."""
    total_keys: int = 0
    total_bytes: int = 0
    """The memory of the slots at the start."""
    buffered_bytes: int = 0
    """The size of the writes that wait to be sent."""
    seconds: int = 0
    """How long it has been in its state."""

    @property
    def progress(self) -> Progress | None:
        """How far it has come, if its source reports that.

        Keys usually take more memory than they need in transit. So those so far show the size of the rest,
        unless only a large value is left.
        """
        if not self.total_bytes:
            return None
        if self.state not in ("snapshotting", "receiving-snapshot"):
            return extrapolate(self.copied_bytes, self.copied_bytes + self.buffered_bytes, 0)
        total = self.total_bytes
        if 0 < self.copied_keys < self.total_keys:
            total = min(total, self.copied_bytes * self.total_keys // self.copied_keys)
        return extrapolate(self.copied_bytes, total, self.seconds)

    @property
    def has_succeeded(self) -> bool:
        return self.state in ("success", "completed")

    @property
    def was_cancelled(self) -> bool:
        """Whether a client has cancelled it. Redis also cancels a task by itself, as in a failover."""
        if self.state in ("cancelled", "canceled"):
            return not self.message or KnownError.MIGRATION_CANCELLED.matches(self.message)
        return self.state == "failed" and KnownError.MIGRATION_CANCELLED.matches(self.message)

    @property
    def is_running(self) -> bool:
        return not self.has_succeeded and self.state not in ("failed", "cancelled", "canceled")


async def find_dialect(node: Client) -> Dialect | None:
    """Detect which atomic migration commands a node has and allows us, if any.

    Raises ReplyError if the node cannot tell now, for example because it is loading.
    Two nodes can migrate slots if they have the same dialect. Shoal's transfer is that of Valkey.
    """
    for dialect in Dialect:
        (reply,) = await node.call_many([dialect.value])
        if isinstance(reply, list):
            return dialect
        if isinstance(reply, ReplyError) and reply.code not in ("ERR", "NOPERM"):
            raise ReplyError(f"{reply} ({node.address})")
    return None


async def read_migrations(node: Client, dialect: Dialect) -> list[Migration]:
    entries = expect_list(await node.call(*dialect.value), "listing slot migrations")
    return [parse_migration(entry) for entry in entries if isinstance(entry, list)]


def parse_migration(entry: list[Reply]) -> Migration:
    fields = {
        name: value for name, value in zip(entry[::2], entry[1::2], strict=False) if isinstance(name, bytes)
    }

    def text(*names: bytes) -> str:
        return next((text_of(value) for value in map(fields.get, names) if isinstance(value, bytes)), "")

    def number(name: bytes) -> int:
        return value if isinstance(value := fields.get(name), int) else 0

    message = text(b"message", b"last_error").strip()
    if b"error_code" in fields:
        code = parse_code(text(b"error_code")) if text(b"error_code") else None
    else:
        code = code_of_migration_failure(message) if message else None
    return Migration(
        name=text(b"name", b"id"),
        slots=parse_slot_ranges(text(b"slot_ranges", b"slots")),
        source=text(b"source_node", b"source"),
        target=text(b"target_node", b"dest"),
        state=text(b"state"),
        message=message,
        copied_keys=number(b"copied_keys"),
        copied_bytes=number(b"copied_bytes"),
        error_code=code,
        total_keys=number(b"total_keys"),
        total_bytes=number(b"total_bytes"),
        buffered_bytes=number(b"remaining_repl_size"),
        seconds=number(b"last_ack_time") - number(b"last_update_time"),
    )


async def running_migrations(cluster: Cluster) -> list[Migration]:
    """The migrations in progress on any primary, each listed once."""

    async def read(node: Client) -> list[Migration]:
        try:
            dialect = await find_dialect(node)
        except ReplyError:
            return []  # the other end lists its migrations too
        return [] if dialect is None else await read_migrations(node, dialect)

    lists = await for_each([cluster.connection(node.id) for node in cluster.view.primaries], read)
    # Both ends list a migration. The one with an error message, or else with more figures, sorts last.
    running = sorted(
        (each for found in lists for each in found if each.is_running),
        key=lambda each: (each.message, each.total_keys),
    )
    return list({each.name: each for each in running if not _only_awaits_source(cluster.view, each)}.values())


def _only_awaits_source(view: Topology, migration: Migration) -> bool:
    """Whether the target has the slots, and lists the migration only until its absent source knows that."""
    slots_by_node = {node.id: node.entry.slot_bits for node in view.nodes}
    has_moved = not migration.slots & ~slots_by_node.get(migration.target, 0)
    return has_moved and migration.source not in slots_by_node


async def wait_for_migrations(cluster: Cluster, printer: Printer, timeout: float) -> list[Migration]:
    """Wait while migrations make progress, then reload the view. Returns those that stall for `timeout`."""
    running = await running_migrations(cluster)
    if running:
        printer.step(f"Waiting for {count(len(running), 'slot migration')} in progress...")
        deadline = trio.current_time() + timeout
        while running and trio.current_time() < deadline:
            await trio.sleep(_POLL_SECONDS)
            copied = _copied_bytes(running)
            running = await running_migrations(cluster)
            if _copied_bytes(running) != copied:
                deadline = trio.current_time() + timeout
        await cluster.load()
    return running


def _copied_bytes(migrations: list[Migration]) -> int:
    return sum(each.copied_bytes for each in migrations)


# --- keys that move during a command --------------------------------------------------------------------


class PrimaryState(NamedTuple):
    """A primary's own line of CLUSTER NODES, and its INFO fields. Those are empty if it refuses INFO."""

    entry: NodeEntry
    fields: tuple[str, ...]


Placement = frozenset[PrimaryState]


async def read_placement(cluster: Cluster) -> Placement:
    """Read the state of all primaries, to detect keys that move while a command visits all of them.

    The view must have just been loaded.

    How it arises: each node is visited at its own moment. A key may leave one node before its visit and reach
    another after its visit.
    Why it matters: a backup would lack the key, and FLUSHALL would leave it behind.
    The rule: read the placement before the first visit and after the last. If it is the same, no node has
    gained or lost a key through a migration or a failover in between.

    Comparing owners is not enough. A slot can move away and back, which raises a config epoch. The keys of an
    open slot move without a change of owner, which shows in the target's command statistics. Redis and Valkey
    report both too.
    """

    async def read(node: LiveNode) -> PrimaryState:
        replies = await cluster.connection(node.id).call_many([("INFO", "server"), ("INFO", "commandstats")])
        info = parse_info("".join(text_of(reply) for reply in replies if isinstance(reply, bytes)))
        return PrimaryState(node.entry, tuple(info.get(name, "") for name in _FIELDS))

    return frozenset(await for_each(cluster.view.primaries, read))
