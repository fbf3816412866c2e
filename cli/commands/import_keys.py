"""`shoal import`: move or copy keys from a standalone server into the cluster."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import trio

from shoal.cli.compaction_rules import RuleCopier, printed_if_interrupted, read_rules
from shoal.cli.console.output import Printer, text_of
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.migration.batches import BatchSize
from shoal.cli.migration.key_mover import MigrateOptions, is_busy, migrate_command
from shoal.cli.migration.progress import ProgressDisplay, progress_for
from shoal.cli.migration.value_comparison import find_differing
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import CALL_TIMEOUT, Client, Credentials, connected
from shoal.cli.network.replies import Reply
from shoal.cli.search_indexes import IndexCopier
from shoal.cli.topology.discovery import Cluster, expect_list, expect_text, open_cluster
from shoal.cli.topology.health import check
from shoal.cli.topology.info_fields import keys_by_database, parse_info
from shoal.cli.topology.reports import report
from shoal.cluster.slots import key_slot

_SCAN_COUNT = 1000
_KEYS_NAMED = 10


async def run_import(
    seed: Address,
    credentials: Credentials,
    printer: Printer,
    options: MigrateOptions,
    *,
    source: Address,
    source_credentials: Credentials,
    copy: bool,
) -> int:
    """Send each key to the owner of its slot, if the cluster has its database. Returns 1 after a conflict."""
    async with open_cluster(seed, credentials) as cluster, connected(source, source_credentials) as link:
        printer.step(f"Importing data from {source} to cluster {seed}")
        health = check(cluster.view)
        report(cluster.view, health, printer)
        if not health.sound:
            raise CliError(
                "Please fix your cluster problems before importing: see the report above, and shoal fix"
            )
        sizes, databases = {0: 0, **await _require_standalone(link)}, cluster.view.databases
        others = [f"db{index}" for index in sizes if index >= databases]
        sizes = {index: size for index, size in sizes.items() if index < databases}
        indexes = IndexCopier(cluster, printer, replace=options.replace)
        await indexes.copy_from_server(link, source_credentials)
        for index, size in sizes.items():
            printer.line(f"*** Importing {size} keys from DB {index}")
        with progress_for(printer) as progress:
            importer = Importer(cluster, link, options, progress, copy=copy)
            progress.begin(0, sum(sizes.values()))
            left = sum([await importer.run(index, printer) for index in sizes])
    for key in importer.conflicts[:_KEYS_NAMED]:
        printer.error(f"BUSYKEY: the cluster has {text_of(key)} with another value; it was left as it is")
    if importer.conflicts:
        printer.error(
            f"Left out {count(len(importer.conflicts), 'key')} that the cluster has with another value; "
            "run again with --replace to overwrite them"
        )
    importer.rules.report(printer)
    written = 0 if copy else max(left - len(importer.conflicts), 0)
    if written:
        printer.warning(f"{source} got {count(written, 'key')} meanwhile; run this again to import the rest.")
    if others:
        limit = "a cluster has one database" if databases == 1 else f"this shard has {databases} databases"
        printer.warning(f"{source} has keys in {', '.join(others)}; {limit}: these stay.")
    printer.ok(f"Imported {count(importer.imported, 'key')}{indexes.report()}.")
    printer.document(
        {
            "imported_keys": importer.imported,
            "conflicts": [text_of(key) for key in importer.conflicts],
            "written_meanwhile": written,
        }
    )
    return 1 if importer.conflicts or importer.rules.failures or indexes.has_failed else 0


async def _count(link: Client) -> int:
    size = await link.call("DBSIZE")
    return size if isinstance(size, int) else 0


async def _require_standalone(link: Client) -> dict[int, int]:
    """Return the number of keys in each database."""
    info = parse_info(expect_text(await link.call("INFO")))
    if info.get("cluster_enabled") == "1":
        raise CliError("The source node should not be a cluster node. Name a standalone server in --from.")
    return keys_by_database(info)


class Importer:
    """Scans the source and migrates its keys. `conflicts` lists keys with another value in the cluster."""

    def __init__(
        self,
        cluster: Cluster,
        source: Client,
        options: MigrateOptions,
        progress: ProgressDisplay,
        *,
        copy: bool,
    ) -> None:
        self._cluster = cluster
        self._source = source
        self._options = options
        self._progress = progress
        self._copy = copy
        self._batch = BatchSize(options.batch_keys)
        self._owners = {slot: ids[0] for slot, ids in cluster.view.owners().items()}
        self._addresses = {node.id: node.address for node in cluster.view.primaries}
        self._database = self.imported = 0
        self.conflicts: list[bytes] = []
        self.rules = RuleCopier(cluster)

    async def run(self, database: int, printer: Printer) -> int:
        """Import one database. Returns how many keys are left in it."""
        if database != self._database:
            self._database = database
            await self._source.call("SELECT", database)
            await self._cluster.select(database)
        rules = await read_rules(self._source)
        with printed_if_interrupted(() if self._copy else rules, printer):
            await self.rules.copy(rules, await self._send_keys())
        return await _count(self._source)

    async def _send_keys(self) -> set[bytes]:
        """Run one full SCAN, which finds every key that exists throughout. Returns the conflicts."""
        known_conflicts = len(self.conflicts)
        cursor = b"0"
        seen_conflicts: set[bytes] = set()
        while True:
            reply = expect_list(await self._source.call("SCAN", cursor, "COUNT", _SCAN_COUNT), "scanning")
            match reply:
                case [bytes() as cursor, list() as keys]:
                    pass
                case _:
                    raise CliError(f"{self._source.address} answers SCAN with something else: {reply!r:.100}")
            # SCAN may return a key twice. A moved key is gone by then, but a conflicting one is not.
            fresh = dict.fromkeys(key for key in keys if isinstance(key, bytes) and key not in seen_conflicts)
            for owner, names in self._by_owner(fresh):
                await self._send_all(owner, names)
            seen_conflicts.update(self.conflicts[known_conflicts:])
            if cursor == b"0":
                return seen_conflicts

    def _by_owner(self, keys: Iterable[bytes]) -> Iterable[tuple[str, list[bytes]]]:
        groups: dict[str, list[bytes]] = {}
        for key in keys:
            groups.setdefault(self._owners[key_slot(key)], []).append(key)
        return groups.items()

    async def _send_all(self, owner: str, keys: Sequence[bytes]) -> None:
        start = 0
        while start < len(keys):
            batch = keys[start : start + self._batch.keys]
            start += len(batch)
            started = trio.current_time()
            (reply,) = await self._migrate(owner, [batch], replace=self._options.replace)
            self._batch.adapt(len(batch), trio.current_time() - started)
            if is_busy(reply):
                await self._send_singly(owner, batch)
            else:
                self._count(reply, len(batch))

    async def _send_singly(self, owner: str, keys: Sequence[bytes]) -> None:
        """Retry a batch that got BUSYKEY key by key, to find the real conflicts.

        Keys that the batch did transfer are either gone from the source or equal on both sides.
        """
        replies = await self._migrate(owner, [[key] for key in keys], replace=False)
        busy = [key for key, reply in zip(keys, replies, strict=True) if is_busy(reply)]
        for reply in replies:
            if not is_busy(reply):
                self._count(reply, 1)
        differing = set(await find_differing(self._source, self._cluster.connection(owner), busy))
        equal = [key for key in busy if key not in differing]
        self.conflicts += [key for key in busy if key in differing]
        if equal and not self._copy:
            (reply,) = await self._migrate(owner, [equal], replace=True)
            self._count(reply, 0)
        self.imported += len(equal)
        self._progress.keys(len(equal))

    async def _migrate(self, owner: str, batches: Sequence[Sequence[bytes]], *, replace: bool) -> list[Reply]:
        flags = (*(("COPY",) if self._copy else ()), *(("REPLACE",) if replace else ()))
        timeout_ms = self._options.timeout_ms
        commands = [
            migrate_command(
                self._addresses[owner], keys, timeout_ms, flags, self._cluster.credentials, self._database
            )
            for keys in batches
        ]
        return await self._source.call_many(commands, timeout=CALL_TIMEOUT + len(batches) * timeout_ms / 1000)

    def _count(self, reply: Reply, keys: int) -> None:
        """Count the keys of a MIGRATE. NOKEY counts as success: the keys expired or were deleted."""
        if isinstance(reply, ReplyError):
            raise ReplyError(f"{self._source.address} replied with error: {reply}")
        self.imported += keys
        self._progress.keys(keys)
