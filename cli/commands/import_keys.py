"""`shoal import`: move or copy keys from a server or a cluster into another one."""

from __future__ import annotations

import secrets
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from hashlib import sha256
from itertools import product
from pathlib import Path
from tempfile import TemporaryFile

from shoal.cli.compaction_rules import (
    CompactionRuleCopier,
    Rule,
    UnreadableRulesError,
    linked_keys,
    printed_if_interrupted,
    read_compaction_rules,
)
from shoal.cli.console.output import Printer, text_of
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.function_libraries import copy_libraries
from shoal.cli.local.state import default_root
from shoal.cli.migration.key_mover import MigrateOptions
from shoal.cli.migration.progress import progress_for
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import CALL_TIMEOUT, Client, Credentials
from shoal.cli.search_indexes import IndexCopier, databases_with_definitions
from shoal.cli.topology.client_ports import has_process
from shoal.cli.topology.databases import name_databases
from shoal.cli.topology.discovery import Cluster, expect_text
from shoal.cli.topology.health import check_slots
from shoal.cli.topology.info_fields import parse_info
from shoal.cli.topology.liveness import require_readable_owners
from shoal.cli.topology.reports import print_check
from shoal.cli.topology.standalone import SingleConnection, StandaloneGroup, open_any
from shoal.cli.transfer.arrivals import ArrivalCounts, Arrivals, open_arrivals, print_result
from shoal.cli.transfer.conflicts import Conflicts, ConflictSummary, open_conflicts
from shoal.cli.transfer.coverage import warn_of_no_key, warn_of_unlisted_databases
from shoal.cli.transfer.dataset import Dataset, open_source
from shoal.cli.transfer.direct_import import NEEDED_COMMANDS, DirectImporter, may_evict, needs_migrate
from shoal.cli.transfer.importer import TARGET_IS_FULL, Importer, Transfer
from shoal.cli.transfer.journal import open_journal
from shoal.cli.transfer.key_copier import KeyCopier, Orphans
from shoal.cli.transfer.memory_check import MemoryCheck
from shoal.cli.transfer.payload_writer import PayloadWriter, Unsupported
from shoal.cli.transfer.scan import count_matching
from shoal.cli.transfer.selection import Selection

_PROBE_TTL_MS = 60_000
_RESUME = "The keys that have not arrived are still on the source. Run this again to resume."


@dataclass(slots=True)
class Outcome:
    """What became of the keys."""

    counts: ArrivalCounts
    conflicts: ConflictSummary
    why_kept: str
    """Why the source keeps keys that were to be moved, and have not changed."""
    unsupported: Unsupported = field(default_factory=Unsupported)


@dataclass(frozen=True, slots=True)
class Job:
    """What to import, and how."""

    source: Dataset
    target: Dataset
    transfers: Sequence[Transfer]
    selection: Selection
    options: MigrateOptions
    copy: bool
    rules: CompactionRuleCopier
    printer: Printer


async def run_import(
    seed: Address,
    credentials: Credentials,
    printer: Printer,
    options: MigrateOptions,
    *,
    source: Address,
    source_credentials: Credentials,
    source_timeout_ms: int,
    source_database: int | None,
    target_database: int | None,
    patterns: Sequence[bytes],
    copy: bool,
    force: bool,
) -> int:
    """Send each key to the owner of its slot, if that has its database. Returns 1 unless all arrived."""
    async with open_any(seed, credentials) as cluster, open_source(source, source_credentials) as origin:
        printer.step(f"Importing data from {source} to {_kind_of(cluster)} {seed}")
        reader = Dataset(origin, "the source", CALL_TIMEOUT + source_timeout_ms / 1000, options.batch_keys)
        sizes = await reader.count_keys()
        info = await _read_info(_any_primary(reader))
        await _refuse_same_process(cluster, info)
        _require_writable(cluster, printer)
        if info.get("master_link_status") == "down":
            printer.warning(f"{source} is a replica out of sync, so its keys may be outdated or incomplete.")
        indexed = await _find_indexed_databases(reader) if "shoal_version" in info else [0]
        wanted = _choose_databases(source, sizes, indexed, source_database, target_database)
        await cluster.require_database(wanted[0].target)
        if source_database is None and not sizes:
            await warn_of_unlisted_databases(reader, printer)
        transfers = [each for each in wanted if await cluster.has_database(each.target)]
        selection = Selection(tuple(patterns))
        if patterns:
            transfers = [
                each._replace(keys=await count_matching(reader, each.source, selection)) for each in transfers
            ]
        target = Dataset(cluster, "the target", CALL_TIMEOUT + options.timeout_ms / 1000)
        job = Job(reader, target, transfers, selection, options, copy, CompactionRuleCopier(cluster), printer)
        await _select(job, transfers[0])
        await _require_room(job, force=force)
        has_functions = await copy_libraries(_any_primary(reader), cluster, printer, replace=options.replace)
        indexes = await _copy_indexes(job, indexed, source_credentials)
        if isinstance(origin, SingleConnection) and await needs_migrate(origin.link, cluster, copy=copy):
            outcome = await _migrate_keys(job, origin.link)
        else:
            outcome = await _import_keys(job)
        left, sizes = await _count_remaining(job)
    counts = outcome.counts
    written = _report_problems(job, outcome, left)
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
    conflicts = outcome.conflicts.names
    fields = {"written_meanwhile": written, "skipped_keys": sum(skipped.values()), **counts.fields()}
    printer.document(
        {"imported_keys": counts.held, "conflicts": conflicts, **fields, **outcome.unsupported.fields()}
    )
    lacks_definitions = job.rules.failures or indexes.has_failed or not has_functions
    return 1 if conflicts or counts.missing or outcome.unsupported.total or lacks_definitions else 0


def _any_primary(side: Dataset) -> Client:
    return side.cluster.connection(side.owner_of(b""))


def _kind_of(cluster: Cluster) -> str:
    return "server" if isinstance(cluster, StandaloneGroup) else "cluster"


async def _find_indexed_databases(source: Dataset) -> list[int]:
    found = await source.on_primaries(databases_with_definitions)
    return sorted({0}.union(*found.values()))


async def _require_room(job: Job, *, force: bool) -> None:
    memory_check = MemoryCheck(job.target.cluster, replace=job.options.replace)
    if await memory_check.read_limits():
        for each in job.transfers:
            await job.source.select(each.source)
            await memory_check.measure(job.source, each.target, selection=job.selection)
        await job.source.reload()  # that may have taken long
    memory_check.require(job.printer, force=force)


async def _copy_indexes(job: Job, indexed: Sequence[int], credentials: Credentials) -> IndexCopier:
    indexes = IndexCopier(job.target.cluster, job.printer, replace=job.options.replace)
    for each in job.transfers:
        if each.source in indexed:
            await _select(job, each)
            link = job.source.cluster.key_connection(job.source.owner_of(b""))
            await indexes.copy_from_server(link, credentials, each.target)
    return indexes


async def _count_remaining(job: Job) -> tuple[int, dict[int, int]]:
    """Count the selected keys that a move has left on the source, and those in each other database."""
    sizes = await job.source.count_keys()
    left = 0
    for each in job.transfers:
        # INFO may omit the database. It also counts keys that do not match, or that a migration hides.
        sizes.pop(each.source, None)
        if not job.copy:
            left += await count_matching(job.source, each.source, job.selection)
    return left, sizes


def _report_problems(job: Job, outcome: Outcome, left: int) -> int:
    """Print what has not arrived or not left. Returns how many keys remain because of later writes."""
    printer = job.printer
    source = job.source.cluster.seed
    _report_conflicts(outcome.conflicts, _kind_of(job.target.cluster), printer)
    outcome.unsupported.report(printer)
    job.rules.report(printer)
    outcome.counts.report(printer)
    if not (outcome.counts.sent or outcome.conflicts.total or outcome.unsupported.total or left):
        warn_of_no_key(str(source), printer, has_pattern=bool(job.selection.patterns))
    if outcome.why_kept:
        printer.warning(f"{source} keeps {count(left, 'key')}, because {outcome.why_kept}")
        return 0
    written = max(left - outcome.conflicts.total - outcome.unsupported.total, 0)
    if written:
        printer.warning(
            f"{source} keeps {count(written, 'key')} that changed or came meanwhile; the target has an older "
            "value or none. Run this again to import the rest."
        )
    return written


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


async def _refuse_same_process(cluster: Cluster, source_info: Mapping[str, str]) -> None:
    if "run_id" in source_info and await has_process(cluster, source_info["run_id"]):
        raise _same_server_error(cluster)


def _require_writable(cluster: Cluster, printer: Printer) -> None:
    """Raise CliError if the target is a replica or an unhealthy cluster."""
    if isinstance(cluster, StandaloneGroup):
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


async def _select(job: Job, transfer: Transfer) -> None:
    try:
        await job.source.select(transfer.source)
    except ReplyError as error:
        raise CliError(
            f"{job.source.cluster.seed} does not serve database {transfer.source}: {error}"
        ) from error
    await job.target.cluster.select(transfer.target)


async def _import_keys(job: Job) -> Outcome:
    """Copy or move the keys of all databases, each with a journal from which a rerun resumes.

    The keys pass through this process. `arrivals` lists those sent, to verify that the target has them.
    """
    source, target, printer = job.source, job.target, job.printer
    replace = job.options.replace
    if replace or not job.copy:
        for each in job.transfers:
            await _refuse_shared_keyspace(source, target, each)
    folder = _journal_folder(printer)
    payloads = PayloadWriter(source, target)
    with open_arrivals(target) as arrivals, open_conflicts(target) as conflicts, ExitStack() as journals:
        importers = []
        for each in job.transfers:
            import_id, path = await _find_journal(job, each, folder)
            journal = journals.enter_context(open_journal(path))
            copier = KeyCopier(
                payloads,
                journal,
                conflicts,
                printer,
                import_id=import_id,
                replace=replace,
                moves=not job.copy,
            )
            importers.append(Importer(each, source, target, journal, copier, arrivals))
            _announce(each, printer)
            if not journal.is_empty:
                printer.line(f"Resuming the import that {path} records.")
        try:
            await arrivals.begin()
            await _copy(job, importers, conflicts)
            outcome = await _finish(importers, arrivals, conflicts, printer, copy=job.copy)
        except CliError as problem:
            raise CliError(str(problem), [*problem.details, _RESUME]) from problem
    outcome.unsupported = payloads.unsupported
    return outcome


async def _migrate_keys(job: Job, link: Client) -> Outcome:
    """Like `_import_keys`, but the source sends the keys itself."""
    printer = job.printer
    printer.line(f"Using MIGRATE. To carry the keys itself, the tool needs {NEEDED_COMMANDS}.")
    for each in job.transfers:
        _announce(each, printer)
    copy = job.copy
    why_kept = ""
    if not copy and await may_evict(job.target.cluster):
        copy = True
        why_kept = f"a move into a cache needs {NEEDED_COMMANDS}."
    title = "Copying" if copy else "Moving"
    with (
        open_arrivals(job.target) as arrivals,
        open_conflicts(job.target) as conflicts,
        progress_for(printer, title) as progress,
    ):
        importer = DirectImporter(link, job.target, arrivals, conflicts, job.options, copy=copy)
        progress.begin(0, sum(each.keys for each in job.transfers))
        try:
            await arrivals.begin()
            for each in job.transfers:
                await job.source.select(each.source)
                found = await _read_rules(job)
                with printed_if_interrupted(() if copy else found, printer):
                    await importer.send(each.target, job.selection, progress)
                    await job.rules.copy(found, conflicts)
            return Outcome(await arrivals.count(), conflicts.summary(names_all=printer.as_json), why_kept)
        except CliError as problem:
            raise CliError(str(problem), [*problem.details, _RESUME]) from problem


def _announce(transfer: Transfer, printer: Printer) -> None:
    into = f" into DB {transfer.target}" if transfer.target != transfer.source else ""
    printer.line(f"*** Importing {transfer.keys} keys from DB {transfer.source}{into}")


async def _refuse_shared_keyspace(source: Dataset, target: Dataset, transfer: Transfer) -> None:
    """Write a key to the target, and raise if it shows on the source. A proxy can hide a server's run ID."""
    await source.select(transfer.source)
    await target.select(transfer.target)
    probe = b"shoal-import:" + secrets.token_hex(8).encode()
    results = await target.call({probe: [("SET", probe, "", "PX", _PROBE_TTL_MS)]})
    (ttl,) = (await source.call({probe: [("PTTL", probe)]}))[probe]
    await target.call({probe: [("DEL", probe)]})
    if results[probe] == [b"OK"] and isinstance(ttl, int):
        if ttl >= 0:
            raise _same_server_error(target.cluster)
    elif isinstance(target.cluster, StandaloneGroup):
        infos = (target.cluster.node.info, await _read_info(_any_primary(source)))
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


async def _find_journal(job: Job, transfer: Transfer, folder: Path | None) -> tuple[str, Path | None]:
    """Return an import's ID and the path of its journal.

    A journal is named after one node of each side, so that it is found through any address. An import with
    another pattern has its own: a move deletes all keys of its journal.
    """
    pattern = "".join(f"/{each.hex()}" for each in sorted(job.selection.patterns))
    import_ids = [
        f"{node_id}/{transfer.source}/{transfer.target}{pattern}"
        for node_id in await _node_ids(job.source.cluster)
    ]
    if folder is None:
        return import_ids[0], None
    candidates = []
    for import_id, node_id in product(import_ids, await _node_ids(job.target.cluster)):
        name = sha256(f"{import_id}/{node_id}".encode()).hexdigest()[:16]
        candidates.append((import_id, folder / f"{name}.sqlite"))
    return next(((import_id, path) for import_id, path in candidates if path.exists()), candidates[0])


async def _node_ids(cluster: Cluster) -> list[str]:
    """Return the IDs of a cluster's nodes, or the run ID of a standalone server."""
    if isinstance(cluster, (SingleConnection, StandaloneGroup)):
        info = await _read_info(cluster.connection(str(cluster.seed)))
        return [info.get("run_id", str(cluster.seed))]
    return sorted(entry.id for entry in cluster.view.nodes[0].view)


async def _copy(job: Job, importers: Sequence[Importer], conflicts: Conflicts) -> None:
    """Copy the keys and the compaction rules of all databases."""
    with progress_for(job.printer, "Copying" if job.copy else "Moving") as progress:
        progress.begin(0, sum(importer.transfer.keys for importer in importers))
        for importer in importers:
            await importer.send(job.selection, progress)
    for importer in importers:
        await importer.confirm(with_replicas=not job.copy)
        importer.list_arrivals()
        rules = await _read_rules(job)
        await job.rules.copy(rules, conflicts)
        importer.linked = linked_keys(rules)


async def _read_rules(job: Job) -> list[Rule]:
    """Read the source's compaction rules. Only a copy goes on without them: a move would destroy them."""
    try:
        return await read_compaction_rules(job.source, job.selection)
    except UnreadableRulesError as problem:
        if not job.copy:
            raise
        job.printer.warning(f"The time series may lack their rules: {problem}")
        return []


async def _finish(
    importers: Sequence[Importer], arrivals: Arrivals, conflicts: Conflicts, printer: Printer, *, copy: bool
) -> Outcome:
    """Count what has arrived, and delete it from the source unless `copy` is set."""
    counts = await arrivals.count()
    why_kept = ""
    if copy and counts.deleted:  # the count cannot tell deleted keys from those lost in a crash
        for importer in importers:
            await importer.check_receivers()
    if copy:
        for importer in importers:
            importer.journal.discard()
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
    return Outcome(counts, conflicts.summary(names_all=printer.as_json), why_kept)


def _report_orphans(orphans: Orphans, printer: Printer) -> None:
    if orphans.total:
        printer.warning(
            f"The target keeps {count(orphans.total, 'key')} that the source has deleted or renamed "
            f"since the copy, such as {', '.join(map(text_of, orphans.examples))}."
        )


def _report_conflicts(conflicts: ConflictSummary, kind: str, printer: Printer) -> None:
    for name in conflicts.examples:
        printer.error(f"BUSYKEY: the {kind} has {name} with another value; it was left as it is")
    if conflicts.total:
        printer.error(
            f"Left out {count(conflicts.total, 'key')} that the {kind} has with another value; "
            "run again with --replace to overwrite them"
        )


def _database_limit(cluster: Cluster) -> str:
    if isinstance(cluster, StandaloneGroup):
        return f"{cluster.seed} has fewer databases"
    databases = cluster.view.databases
    kind = "cluster" if cluster.view.single_shard is None else "shard"
    return "a cluster has one database" if databases == 1 else f"this {kind} has {databases} databases"
