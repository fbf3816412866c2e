"""Send the keys of a standalone server to their owners, without destroying one that the target drops.

How it arises: MIGRATE deletes a key as soon as the target has accepted it. A target that evicts accepts every
key, and makes room by dropping earlier ones.
The rule: only if no primary may evict does MIGRATE move the keys. Otherwise it copies them, and they are
deleted from the source at the end, provided that the target holds them all and has evicted nothing.

A target without a limit cannot evict yet, but its operator may set one at any time. So its policy alone
decides, unless the source cannot delete the copied keys.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from itertools import compress

import trio

from shoal.cli.console.output import text_of
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.migration.arrivals import Arrivals, Batch, Sent
from shoal.cli.migration.batches import BatchSize
from shoal.cli.migration.capacity import Memory, read_memory
from shoal.cli.migration.key_mover import MigrateOptions, is_busy, migrate_command
from shoal.cli.migration.progress import ProgressDisplay
from shoal.cli.migration.source_keys import (
    Scan,
    by_owner,
    can_delete,
    delete_equal,
    delete_unchanged,
    take_fingerprints,
)
from shoal.cli.migration.value_comparison import find_differing
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import CALL_TIMEOUT, Client
from shoal.cli.network.replies import Reply
from shoal.cli.topology.discovery import Cluster
from shoal.cli.topology.info_fields import parse_info

_UNKNOWN = Memory(1, 1, "unknown")
"""A node that refuses INFO may be a cache."""


class Importer:
    """Call `begin`, `send` for each database, and `delete_copied` if `deletes_later`.

    `conflicts` lists the keys with another value on the target. A database is named by its number there.
    """

    def __init__(
        self, cluster: Cluster, source: Client, arrivals: Arrivals, options: MigrateOptions, *, copy: bool
    ) -> None:
        self._cluster, self._source, self._arrivals = cluster, source, arrivals
        self._options = options
        self._timeout = CALL_TIMEOUT + options.timeout_ms / 1000
        self._copy = copy
        self._batch = BatchSize(options.batch_keys)
        self._reached: dict[Address, str] = {}
        """The addresses that the source has reached, each with the id of its primary."""
        self._database = 0
        self._origins: dict[int, int] = {}
        """The number of each database on the source."""
        self.conflicts: list[bytes] = []
        self.deletes_later = False
        self.script_refusal = ""
        """Why the source cannot delete the copied keys."""
        self.unconfirmed = 0
        """How many keys stay on the source because the target does not say whether it holds them."""

    async def begin(self) -> None:
        await self._arrivals.begin()
        if not self._copy:
            memories = [await self._memory(node.id) for node in self._cluster.view.primaries]
            has_policy = any(memory.policy != "noeviction" for memory in memories)
            self._copy = self.deletes_later = any(memory.evicts for memory in memories) or (
                has_policy and await can_delete(self._source)
            )

    async def send(self, origin: int, database: int, progress: ProgressDisplay) -> set[bytes]:
        """Send the database that is selected on both sides. Returns its conflicts."""
        self._database, self._origins[database] = database, origin
        owners = self._cluster.key_owners()
        conflicts: set[bytes] = set()
        async for keys in Scan(self._source):
            known = len(self.conflicts)
            # SCAN may return a key twice. A moved key is gone by then, but a conflicting one is not.
            for owner, names in by_owner((key for key in keys if key not in conflicts), owners).items():
                if not self._copy and (await self._memory(owner)).evicts:
                    raise CliError(
                        f"{self._cluster.connection(owner).address} has become a cache that evicts, so "
                        "the import has stopped; run this again for the rest"
                    )
                await self._send_all(owner, names)
                progress.keys(len(names))
            conflicts.update(self.conflicts[known:])
        return conflicts

    async def _send_all(self, owner: str, keys: Sequence[bytes]) -> None:
        expiries = await self._read_expiries(keys)
        waiting, arrived = list(expiries), list[Sent]()
        address = self._cluster.key_connection(owner).address
        while waiting:
            size = self._batch.keys if address in self._reached else 1
            batch, waiting = waiting[:size], waiting[size:]
            prints = await self._take_fingerprints(batch)
            is_copied = address not in self._reached and await self._check_route(owner, batch[0])
            differing = await self._send(owner, batch, replace=self._options.replace or is_copied)
            for key, fingerprint in zip(batch, prints, strict=True):
                if key in differing:
                    self.conflicts.append(key)
                else:
                    arrived.append(Sent(key, expiries[key], fingerprint))
        self._arrivals.add(Batch(self._database, owner, arrived))

    async def _read_expiries(self, keys: Sequence[bytes]) -> dict[bytes, int]:
        """Return the Unix time of each, or 0. Leave out the keys that are gone."""
        now_ms = int(time.time() * 1000)
        lives = await self._source.call_many([("PTTL", key) for key in keys])
        return {
            key: now_ms + life if isinstance(life, int) and life >= 0 else 0
            for key, life in zip(keys, lives, strict=True)
            if life != -2
        }

    async def _take_fingerprints(self, keys: Sequence[bytes]) -> list[bytes]:
        if self.deletes_later and not self.script_refusal:
            try:
                return await take_fingerprints(self._source, keys, self._timeout)
            except ReplyError as error:
                self.script_refusal = str(error)
        return [b""] * len(keys)

    async def _check_route(self, owner: str, key: bytes) -> bool:
        """Copy one key, and see that the target notices. Returns whether the key was new there.

        On the source's machine, the target's address may lead to another server, or to the source itself.
        """
        target, address = self._cluster.connection(owner), self._cluster.key_connection(owner).address
        before = await _deliveries(target)
        (reply,) = await self._migrate(owner, [[key]], copy=True, replace=False)
        if reply == b"NOKEY":
            return False
        is_unanswered = isinstance(reply, ReplyError) and reply.code == "IOERR"
        if not (is_busy(reply) or is_unanswered):
            self._check(reply)
        if before is not None and before == await _deliveries(target):
            raise CliError(
                f"{self._source.address} does not reach the target at {address}; give the target an "
                "address that leads to it from the source's machine too",
                [str(reply)] if is_unanswered else [],
            )
        self._reached[address] = owner
        return reply == b"OK"

    async def _send(self, owner: str, keys: Sequence[bytes], *, replace: bool) -> set[bytes]:
        """Return the keys that the target has with another value.

        A batch that got BUSYKEY is retried key by key. Keys that it did transfer are either gone from the
        source or equal on both sides.
        """
        started = trio.current_time()
        (reply,) = await self._migrate(owner, [keys], copy=self._copy, replace=replace)
        self._batch.adapt(len(keys), trio.current_time() - started)  # only this holds up the source
        if not is_busy(reply):
            self._check(reply)
            return set()
        replies = await self._migrate(owner, [[key] for key in keys], copy=self._copy, replace=False)
        busy = [key for key, reply in zip(keys, replies, strict=True) if is_busy(reply)]
        self._check(*(reply for reply in replies if not is_busy(reply)))
        differing = set(await find_differing(self._source, self._cluster.key_connection(owner), busy))
        equal = [key for key in busy if key not in differing]
        if equal and (self.deletes_later or not self._copy):  # a moved key brings its expiry along
            self._check(*await self._migrate(owner, [equal], copy=self._copy, replace=True))
        return differing

    async def _migrate(
        self, owner: str, batches: Sequence[Sequence[bytes]], *, copy: bool, replace: bool
    ) -> list[Reply]:
        flags = (*(("COPY",) if copy else ()), *(("REPLACE",) if replace else ()))
        address, timeout_ms = self._cluster.key_connection(owner).address, self._options.timeout_ms
        commands = [
            migrate_command(address, keys, timeout_ms, flags, self._cluster.credentials, self._database)
            for keys in batches
        ]
        return await self._source.call_many(commands, timeout=CALL_TIMEOUT + len(batches) * timeout_ms / 1000)

    def _check(self, *replies: Reply) -> None:
        """NOKEY counts as success: the keys expired or were deleted."""
        for reply in replies:
            if isinstance(reply, ReplyError):
                raise ReplyError(
                    f"{self._source.address} replied with error: {reply}",
                    ["The keys that have not arrived are still on the source. Run this again for them."],
                )

    async def delete_copied(self, linked: Collection[tuple[int, bytes]]) -> bool:
        """Delete the keys that the target holds. Returns False as soon as it evicts, or is about to.

        The `linked` keys, each with its database, go together: deleting one changes another's fingerprint.
        """
        if any([await self._is_full(owner) for owner in self._reached.values()]):
            return False
        last: dict[int, list[Sent]] = {}
        for batch in self._arrivals.batches():
            answers = await self._arrivals.look_up(batch)
            if await self._is_full(batch.owner):
                return False
            self.unconfirmed += answers.count(None)
            waiting, together = list[Sent](), last.setdefault(batch.database, [])
            for sent in compress(batch.keys, answers):
                (together if (batch.database, sent.key) in linked else waiting).append(sent)
            while waiting:
                keys, waiting = waiting[: self._batch.keys], waiting[self._batch.keys :]
                unordered = await self._delete(batch.database, keys)
                with suppress(ReplyError):  # without WATCH or MULTI, they stay
                    target = self._cluster.key_connection(batch.owner)
                    await delete_equal(self._source, target, unordered, self._timeout)
        for database, keys in last.items():
            await self._delete(database, keys)
        return True

    async def _delete(self, database: int, keys: Sequence[Sent]) -> dict[bytes, bytes]:
        """Return the fingerprints of the hashes and sets that stay."""
        await self._source.select(self._origins[database])
        prints, started = {sent.key: sent.fingerprint for sent in keys}, trio.current_time()
        unordered = await delete_unchanged(self._source, prints, self._timeout)
        self._batch.adapt(len(keys), trio.current_time() - started)
        return {key: prints[key] for key in unordered}

    async def _is_full(self, owner: str) -> bool:
        memory = await self._memory(owner)
        return 0 < memory.limit < memory.used or bool(await self._arrivals.evictions(owner))

    async def _memory(self, owner: str) -> Memory:
        try:
            return await read_memory(self._cluster.connection(owner))
        except ReplyError:
            return _UNKNOWN


async def _deliveries(target: Client) -> list[str] | None:
    """The statistics of the commands with which MIGRATE delivers keys, or None if the server keeps none."""
    (reply,) = await target.call_many([("INFO", "commandstats")])
    info = parse_info(text_of(reply)) if isinstance(reply, bytes) else {}
    return [text for name, text in info.items() if name.startswith("cmdstat_restore")] if info else None
