"""`shoal import`: move or copy keys from a standalone server into a cluster or another standalone server."""

from __future__ import annotations

import secrets
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryFile

from shoal.cli.compaction_rules import (
    CompactionRuleCopier,
    linked_keys,
    printed_if_interrupted,
    read_compaction_rules,
)
from shoal.cli.console.output import Printer, text_of
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.function_libraries import copy_libraries
from shoal.cli.local.state import default_root
from shoal.cli.migration.arrivals import ArrivalCounts, Arrivals, open_arrivals, print_result
from shoal.cli.migration.direct_import import NEEDED_COMMANDS, DirectImporter, may_evict, needs_migrate
from shoal.cli.migration.importer import TARGET_IS_FULL, Importer, Transfer
from shoal.cli.migration.journal import open_journal
from shoal.cli.migration.key_copier import KeyCopier, Orphans
from shoal.cli.migration.key_mover import MigrateOptions
from shoal.cli.migration.memory_check import MemoryCheck
from shoal.cli.migration.progress import progress_for
from shoal.cli.migration.source_keys import Source
from shoal.cli.migration.target import Target
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import CALL_TIMEOUT, Client, Credentials, connected
from shoal.cli.search_indexes import IndexCopier, databases_with_definitions
from shoal.cli.topology.client_ports import has_process
from shoal.cli.topology.databases import name_databases
from shoal.cli.topology.discovery import Cluster, expect_text
from shoal.cli.topology.health import check_slots
from shoal.cli.topology.info_fields import keys_by_database, parse_info
from shoal.cli.topology.liveness import require_readable_owners
from shoal.cli.topology.plain_ports import has_cluster_directive
from shoal.cli.topology.reports import print_check
from shoal.cli.topology.standalone import StandaloneGroup, open_any

_KEYS_NAMED = 10
_PROBE_TTL_MS = 60_000
_RESUME = "The keys that have not arrived are still on the source. Run this again to resume."


@dataclass(slots=True)
class Outcome:
    """What became of the keys."""

    counts: ArrivalCounts
    conflicts: list[bytes]
    why_kept: str
    """Why the source keeps keys that were to be moved, and have not changed."""


async def run_import(
    seed: Address,
    credentials: Credentials,
    printer: Printer,
    options: MigrateOptions,
    *,
    source: Address,
    source_credentials: Credentials,
    source_database: int | None,
    target_database: int | None,
    copy: bool,
    force: bool,
) -> int:
    """Send each key to the owner of its slot, if that has its database. Returns 1 unless all arrived."""
    async with open_any(seed, credentials) as cluster, connected(source, source_credentials) as link:
        kind = "server" if isinstance(cluster, StandaloneGroup) else "cluster"
        printer.step(f"Importing data from {source} to {kind} {seed}")
        info = await _read_info(link)
        _check_both_ends(cluster, info, printer)
        await _refuse_cluster_as_source(cluster, link, info)
        indexed = (0, *await databases_with_definitions(link)) if "shoal_version" in info else (0,)
        wanted = _choose_databases(source, keys_by_database(info), indexed, source_database, target_database)
        await cluster.require_database(wanted[0].target)
        transfers = [each for each in wanted if await cluster.has_database(each.target)]
        await _select(cluster, link, transfers[0])
        memory_check = MemoryCheck(cluster, replace=options.replace)
        if await memory_check.read_limits():
            for each in transfers:
                await memory_check.measure(link, each.source, into=each.target)
        memory_check.require(printer, force=force)
        has_functions = await copy_libraries(link, cluster, printer, replace=options.replace)
        indexes = IndexCopier(cluster, printer, replace=options.replace)
        rules = CompactionRuleCopier(cluster)
        for each in transfers:
            if each.source in indexed:
                await _select(cluster, link, each)
                await indexes.copy_from_server(link, source_credentials, each.target)
        send = _migrate_keys if await needs_migrate(link, cluster, copy=copy) else _import_keys
        outcome = await send(cluster, link, transfers, rules, printer, options, copy=copy)
        sizes = keys_by_database(await _read_info(link))
    left = sum(sizes.pop(each.source, 0) for each in transfers)
    counts = outcome.counts
    _report_conflicts(outcome.conflicts, kind, printer)
    rules.report(printer)
    counts.report(printer)
    written = 0 if copy or outcome.why_kept else max(left - len(outcome.conflicts), 0)
    if outcome.why_kept:
        printer.warning(f"{source} keeps {count(left, 'key')}, because {outcome.why_kept}")
    if written:
        printer.warning(
            f"{source} keeps {count(written, 'key')} that changed or came meanwhile; the target has an older "
            "value or none. Run this again to import the rest."
        )
    skipped = {f"db{index}": size for index, size in sizes.items() if source_database is None}
    result = f"Imported {count(counts.held, 'key')}{indexes.report()}."
    if skipped:
        limit = _database_limit(cluster) if target_database is None else "the target's URL names one database"
        printer.warning(f"{source} has keys in {', '.join(skipped)}; {limit}: these stay.")
        printer.line(f"{result} Left out {count(sum(skipped.values()), 'key')} of other databases.")
    else:
        if sizes:
            printer.line(f"{source} keeps {name_databases(sizes)}, because --from names one database.")
        print_result(printer, result)
    conflicts = [text_of(key) for key in outcome.conflicts]
    fields = {"written_meanwhile": written, "skipped_keys": sum(skipped.values()), **counts.fields()}
    printer.document({"imported_keys": counts.held, "conflicts": conflicts, **fields})
    lacks_definitions = rules.failures or indexes.has_failed or not has_functions
    return 1 if conflicts or counts.missing or lacks_definitions else 0


def _choose_databases(
    address: Address, sizes: Mapping[int, int], indexed: Sequence[int], source: int | None, target: int | None
) -> list[Transfer]:
    """Pair source and target databases: all of them, unless a URL names one."""
    if source is not None:
        return [Transfer(source, source if target is None else target, sizes.get(source, 0))]
    if target is None:
        return [Transfer(index, index, sizes.get(index, 0)) for index in sorted({*indexed, *sizes})]
    if target and sizes.keys() - {0}:
        raise CliError(
            f"{address} has keys in {name_databases(sizes)}; say which one goes into database {target}, "
            f"as in --from redis://{address}/{min(sizes)}"
        )
    return [Transfer(0, target, sizes.get(0, 0))]


async def _read_info(link: Client) -> dict[str, str]:
    return parse_info(expect_text(await link.call("INFO")))


def _check_both_ends(cluster: Cluster, source_info: Mapping[str, str], printer: Printer) -> None:
    """Raise CliError if the target is the source itself, a replica, or an unhealthy cluster."""
    if isinstance(cluster, StandaloneGroup):
        if "run_id" in source_info and source_info["run_id"] == cluster.node.info.get("run_id"):
            raise _same_server_error(cluster)
        if primary := cluster.node.primary:
            raise CliError(f"{cluster.seed} is a replica; import into its primary, {primary}")
    else:
        health = check_slots(cluster.view)
        print_check(cluster.view, health, printer)
        require_readable_owners(cluster.view)
        if not health.sound:
            raise CliError(
                "Please fix your cluster problems before importing: see the report above, and shoal fix"
            )


async def _refuse_cluster_as_source(cluster: Cluster, link: Client, info: Mapping[str, str]) -> None:
    """Raise CliError if the source is a cluster node or a cluster's proxy.

    From the target's own plain port, keys would move onto themselves. Its user may lack CONFIG GET.
    """
    if (
        "shoal_version" in info
        and info.get("cluster_enabled") == "0"
        and (await has_cluster_directive(link) or await has_process(cluster, info.get("run_id", "")))
    ):
        raise CliError(
            f"{link.address} is the plain port of a cluster; name a standalone server in --from, or use "
            "shoal backup and shoal restore"
        )
    if info.get("cluster_enabled") == "1":
        raise CliError("The source node should not be a cluster node. Name a standalone server in --from.")


async def _select(cluster: Cluster, link: Client, transfer: Transfer) -> None:
    try:
        await link.select(transfer.source)
    except ReplyError as error:
        raise CliError(f"{link.address} does not serve database {transfer.source}: {error}") from error
    await cluster.select(transfer.target)


async def _import_keys(
    cluster: Cluster,
    link: Client,
    transfers: Sequence[Transfer],
    rules: CompactionRuleCopier,
    printer: Printer,
    options: MigrateOptions,
    *,
    copy: bool,
) -> Outcome:
    """Copy or move the keys of all databases, each with a journal from which a rerun resumes.

    The keys pass through this process. `arrivals` lists those sent, to verify that the target has them.
    """
    timeout = CALL_TIMEOUT + options.timeout_ms / 1000
    source = Source(link, timeout, options.batch_keys)
    target = Target(cluster, timeout)
    if options.replace or not copy:
        for each in transfers:
            await _refuse_shared_keyspace(link, target, each)
    source_id = (await _read_info(link)).get("run_id", str(link.address))
    folder = _journal_folder(printer)
    with open_arrivals(target) as arrivals, ExitStack() as journals:
        importers = []
        for each in transfers:
            import_id = f"{source_id}/{each.source}/{each.target}"
            path = _journal_path(folder, import_id, cluster) if folder else None
            journal = journals.enter_context(open_journal(path))
            copier = KeyCopier(
                source, target, journal, printer, import_id=import_id, replace=options.replace, moves=not copy
            )
            importers.append(Importer(each, source, target, journal, copier, arrivals))
            _announce(each, printer)
            if not journal.is_empty:
                printer.line(f"Resuming the import that {path} records.")
        try:
            await arrivals.begin()
            await _copy(importers, link, rules, printer, copy=copy)
            return await _finish(importers, arrivals, printer, copy=copy)
        except CliError as problem:
            raise CliError(str(problem), [*problem.details, _RESUME]) from problem


async def _migrate_keys(
    cluster: Cluster,
    link: Client,
    transfers: Sequence[Transfer],
    rules: CompactionRuleCopier,
    printer: Printer,
    options: MigrateOptions,
    *,
    copy: bool,
) -> Outcome:
    """Like `_import_keys`, but the source sends the keys itself."""
    printer.line(f"Using MIGRATE. To carry the keys itself, the tool needs {NEEDED_COMMANDS}.")
    for each in transfers:
        _announce(each, printer)
    why_kept = ""
    if not copy and await may_evict(cluster):
        copy = True
        why_kept = f"a move into a cache needs {NEEDED_COMMANDS}."
    target = Target(cluster, CALL_TIMEOUT + options.timeout_ms / 1000)
    title = "Copying" if copy else "Moving"
    with open_arrivals(target) as arrivals, progress_for(printer, title) as progress:
        importer = DirectImporter(link, target, arrivals, options, copy=copy)
        progress.begin(0, sum(each.keys for each in transfers))
        try:
            await arrivals.begin()
            for each in transfers:
                await link.select(each.source)
                found = await read_compaction_rules(link)
                with printed_if_interrupted(() if copy else found, printer):
                    conflicts = await importer.send(each.target, progress)
                    await rules.copy(found, conflicts)
            return Outcome(await arrivals.count(), importer.conflicts, why_kept)
        except CliError as problem:
            raise CliError(str(problem), [*problem.details, _RESUME]) from problem


def _announce(transfer: Transfer, printer: Printer) -> None:
    into = f" into DB {transfer.target}" if transfer.target != transfer.source else ""
    printer.line(f"*** Importing {transfer.keys} keys from DB {transfer.source}{into}")


async def _refuse_shared_keyspace(link: Client, target: Target, transfer: Transfer) -> None:
    """Write a key to the target, and raise if it shows on the source. A proxy can hide a server's run ID."""
    await link.select(transfer.source)
    await target.select(transfer.target)
    probe = b"shoal-import:" + secrets.token_hex(8).encode()
    results = await target.call({probe: [("SET", probe, "", "PX", _PROBE_TTL_MS)]})
    (ttl,) = await link.call_many([("PTTL", probe)])
    await target.call({probe: [("DEL", probe)]})
    if results[probe] == [b"OK"] and isinstance(ttl, int):
        if ttl >= 0:
            raise _same_server_error(target.cluster)
    elif isinstance(target.cluster, StandaloneGroup):
        infos = (target.cluster.node.info, await _read_info(link))
        if not all("run_id" in info for info in infos):
            raise CliError(
                f"cannot tell whether {target.cluster.seed} is the source itself; allow SET there and PTTL "
                "on the source for shoal-import:*, or use --copy without --replace"
            )


def _same_server_error(cluster: Cluster) -> CliError:
    return CliError(f"{cluster.seed} is the source itself; name another server as the target")


def _journal_folder(printer: Printer) -> Path | None:
    """Create the folder of the journals. Returns None if it cannot be written, as in some containers."""
    try:
        folder = default_root().with_name("shoal-imports")
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        TemporaryFile(dir=folder).close()
    except (CliError, OSError):
        printer.warning(
            "Cannot keep a journal, so a second run would report changed keys as conflicts. "
            "Set XDG_STATE_HOME to a writable folder."
        )
        return None
    return folder


def _journal_path(folder: Path, import_id: str, cluster: Cluster) -> Path:
    """Name a journal after one node of the target, so that it is found through any address."""
    if isinstance(cluster, StandaloneGroup):
        node_ids = [cluster.node.info.get("run_id", str(cluster.seed))]
    else:
        node_ids = sorted(entry.id for entry in cluster.view.nodes[0].view)
    names = [sha256(f"{import_id}/{node_id}".encode()).hexdigest()[:16] for node_id in node_ids]
    paths = [folder / f"{name}.sqlite" for name in names]
    return next(filter(Path.exists, paths), paths[0])


async def _copy(
    importers: Sequence[Importer], link: Client, copier: CompactionRuleCopier, printer: Printer, *, copy: bool
) -> None:
    """Copy the keys and the compaction rules of all databases."""
    with progress_for(printer, "Copying" if copy else "Moving") as progress:
        progress.begin(0, sum(importer.transfer.keys for importer in importers))
        for importer in importers:
            await importer.send(progress)
    for importer in importers:
        await importer.confirm(with_replicas=not copy)
        importer.list_arrivals()
        rules = await read_compaction_rules(link)
        await copier.copy(rules, importer.conflicts)
        importer.linked = linked_keys(rules)


async def _finish(
    importers: Sequence[Importer], arrivals: Arrivals, printer: Printer, *, copy: bool
) -> Outcome:
    """Count what has arrived, and delete it from the source unless `copy` is set."""
    counts = await arrivals.count()
    why_kept = ""
    if copy:
        for importer in importers:
            importer.journal.clear()
    elif counts.missing or counts.evicted:
        why_kept = TARGET_IS_FULL
    else:
        printer.line("*** Deleting the copied keys from the source")
        with progress_for(printer, "Deleting") as progress:
            progress.begin(0, counts.held)
            for importer in importers:
                await importer.delete_copied(progress)
                why_kept = why_kept or importer.why_kept
        if await arrivals.is_evicting():
            counts = await arrivals.count()
    for importer in importers:
        _report_orphans(importer.orphans, printer)
    conflicts = [key for importer in importers for key in sorted(importer.conflicts)]
    return Outcome(counts, conflicts, why_kept)


def _report_orphans(orphans: Orphans, printer: Printer) -> None:
    if orphans.total:
        printer.warning(
            f"The target keeps {count(orphans.total, 'key')} that the source has deleted or renamed "
            f"since the copy, such as {', '.join(map(text_of, orphans.examples))}."
        )


def _report_conflicts(conflicts: list[bytes], kind: str, printer: Printer) -> None:
    for key in conflicts[:_KEYS_NAMED]:
        printer.error(f"BUSYKEY: the {kind} has {text_of(key)} with another value; it was left as it is")
    if conflicts:
        printer.error(
            f"Left out {count(len(conflicts), 'key')} that the {kind} has with another value; "
            "run again with --replace to overwrite them"
        )


def _database_limit(cluster: Cluster) -> str:
    if isinstance(cluster, StandaloneGroup):
        return f"{cluster.seed} has fewer databases"
    databases = cluster.view.databases
    kind = "cluster" if cluster.view.single_shard is None else "shard"
    return "a cluster has one database" if databases == 1 else f"this {kind} has {databases} databases"
