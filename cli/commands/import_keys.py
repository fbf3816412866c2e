"""`shoal import`: copy keys from a server or a cluster into another one."""

from __future__ import annotations

import secrets
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryFile

from shoal.cli.compaction_rules import (
    CompactionRuleCopier,
    Rule,
    UnreadableRulesError,
    linked_keys,
    read_compaction_rules,
)
from shoal.cli.console.output import Printer, refuse_unless_forced, text_of
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.function_libraries import copy_libraries
from shoal.cli.local.state import default_root, make_private
from shoal.cli.migration.key_mover import MigrateOptions
from shoal.cli.migration.progress import progress_for
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import CALL_TIMEOUT, Credentials
from shoal.cli.search_indexes import IndexCopier, find_indexed_databases
from shoal.cli.topology.databases import name_databases
from shoal.cli.topology.discovery import Cluster
from shoal.cli.topology.health import check_slots, print_check
from shoal.cli.topology.liveness import require_readable_owners
from shoal.cli.topology.standalone import StandaloneGroup, has_process
from shoal.cli.transfer.arrivals import ArrivalCounts, Arrivals, may_evict, open_arrivals
from shoal.cli.transfer.conflicts import Conflicts, open_conflicts
from shoal.cli.transfer.coverage import warn_of_no_key
from shoal.cli.transfer.dataset import Dataset
from shoal.cli.transfer.import_outcome import Outcome
from shoal.cli.transfer.importer import Importer, Transfer
from shoal.cli.transfer.journal import Journal
from shoal.cli.transfer.journal_files import JournalFiles, find_journals
from shoal.cli.transfer.key_copier import KeyCopier
from shoal.cli.transfer.memory_check import MemoryCheck
from shoal.cli.transfer.move import delete_from_source, require_movable
from shoal.cli.transfer.orphans import Orphans
from shoal.cli.transfer.payload_writer import PayloadWriter
from shoal.cli.transfer.scan import count_matching
from shoal.cli.transfer.selection import Selection
from shoal.cli.transfer.sources import describe_stale_replica, open_source, open_target, read_identity

_PROBE_TTL_MS = 60_000
_NO_KEY = -2


@dataclass(frozen=True, slots=True)
class Job:
    """What to import, and how."""

    source: Dataset
    target: Dataset
    transfers: Sequence[Transfer]
    replace: bool
    force: bool
    moves: bool
    """Whether the source's keys are deleted in the end, as `redis-cli --cluster import` does."""
    journals: JournalFiles
    orphans: Orphans
    rules: CompactionRuleCopier
    printer: Printer

    @property
    def selection(self) -> Selection:
        return self.journals.selection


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
    moves: bool,
    force: bool,
    prune: bool,
) -> None:
    """Send each key to the owner of its slot, if that has its database."""
    async with (
        open_target(seed, credentials, options.timeout_ms) as cluster,
        open_source(source, source_credentials, source_timeout_ms) as origin,
    ):
        printer.step(f"Importing data from {source} to {_kind_of(cluster)} {seed}")
        reader = Dataset(origin, "the source", CALL_TIMEOUT + source_timeout_ms / 1000, options.batch_keys)
        target = Dataset(cluster, "the target", CALL_TIMEOUT + options.timeout_ms / 1000)
        sizes = await reader.count_keys()
        info = await reader.on_any_primary(read_identity)
        await _refuse_same_process(cluster, info)
        _require_writable(cluster, printer)
        if moves:
            await require_movable(reader, target)
        if was_stale := describe_stale_replica(source, info):
            refuse_unless_forced(printer, [was_stale], "Import from its primary.", force=force)
        indexed = await find_indexed_databases(reader) if "shoal_version" in info else [0]
        wanted = _choose_databases(source, sizes, indexed, source_database, target_database)
        selection = Selection(tuple(patterns))
        transfers = await _find_possible(wanted, reader, cluster, selection)
        journals = await find_journals(_journal_folder(printer), reader, target, selection)
        if source_database is None and target_database is None:
            transfers += await _find_emptied_databases(target, journals, transfers)
        orphans = Orphans(reader, target, prunes=prune)
        rules = CompactionRuleCopier(cluster)
        job = Job(reader, target, transfers, options.replace, force, moves, journals, orphans, rules, printer)
        await _select(job, transfers[0])
        await _require_room(job)
        with open_conflicts(target) as conflicts, _open_journals(job) as opened:
            await _prepare_journals(job, opened)
            await copy_libraries(reader, cluster, printer, replace=options.replace, force=force)
            indexes = await _copy_indexes(job, indexed, source_credentials)
            outcome = await _import_keys(job, opened, conflicts)
        is_stale = describe_stale_replica(source, await reader.on_any_primary(read_identity))
        if is_stale and not was_stale:
            printer.loss(is_stale, is_accepted=force)
        others = await _count_other_databases(job)
    result = f"Imported {count(outcome.counts.held, 'key')}{indexes.report()}."
    _report(job, outcome, result, others, source_database, target_database)


async def _count_other_databases(job: Job) -> dict[int, int]:
    """Count the selected keys in each database of the source that was not imported."""
    sizes = await job.source.count_keys()
    for each in job.transfers:
        sizes.pop(each.source, None)
    if job.selection.patterns:
        sizes = {index: await count_matching(job.source, index, job.selection) for index in sizes}
    return {index: size for index, size in sizes.items() if size}


def _report(
    job: Job,
    outcome: Outcome,
    result: str,
    others: Mapping[int, int],
    source_database: int | None,
    target_database: int | None,
) -> None:
    """Print the problems and the result. `others` has the sizes of the databases that were not imported."""
    printer = job.printer
    source = job.source.cluster.seed
    cluster = job.target.cluster
    outcome.report(printer, _kind_of(cluster))
    job.rules.report(printer, force=job.force)
    if not outcome.has_seen_keys:
        warn_of_no_key(str(source), printer, has_pattern=bool(job.selection.patterns))
    skipped = sum(others.values()) if source_database is None else 0
    if skipped:
        limit = _database_limit(cluster) if target_database is None else "the target's URL names one database"
        printer.error(
            f"{source} has keys in {', '.join(f'db{index}' for index in others)}, but {limit}. "
            f"To take one database, name it, as in --from redis://{source}/0"
        )
        result += f" Left out {count(skipped, 'key')} of other databases."
    elif others:
        printer.line(
            f"{source} keeps {name_databases(others)}. This import is of database {source_database}."
        )
    printer.result(result)
    printer.document(outcome.fields() | {"skipped_keys": skipped})


async def _find_possible(
    wanted: Sequence[Transfer], source: Dataset, cluster: Cluster, selection: Selection
) -> list[Transfer]:
    """Return the transfers whose databases the target has, with the numbers of their selected keys."""
    await cluster.require_database(wanted[0].target)
    transfers = [each for each in wanted if await cluster.has_database(each.target)]
    if not selection.patterns:
        return transfers
    return [each._replace(keys=await count_matching(source, each.source, selection)) for each in transfers]


def _kind_of(cluster: Cluster) -> str:
    return "server" if isinstance(cluster, StandaloneGroup) else "cluster"


async def _find_emptied_databases(
    target: Dataset, journals: JournalFiles, transfers: Sequence[Transfer]
) -> list[Transfer]:
    """Find the databases that an earlier run has copied, and in which the source has no key left."""
    try:
        others = (await target.count_keys()).keys() - {each.source for each in transfers}
    except ReplyError:  # it refuses INFO
        return []
    return [Transfer(index, index, 0) for index in sorted(others) if journals.of(index, index).exists()]


async def _require_room(job: Job) -> None:
    memory_check = MemoryCheck(job.target.cluster, replace=job.replace)
    if await memory_check.read_limits():
        for each in job.transfers:
            await job.source.select(each.source)
            await memory_check.measure(job.source, each.target, selection=job.selection)
        await job.source.reload()  # that may have taken long
    memory_check.require(job.printer, force=job.force)


async def _copy_indexes(job: Job, indexed: Sequence[int], credentials: Credentials) -> IndexCopier:
    indexes = IndexCopier(job.target.cluster, job.printer, replace=job.replace, force=job.force)

    async def copy(database: int) -> None:
        link = job.source.cluster.key_connection(job.source.owner_of(b""))
        await indexes.copy_from_server(link, credentials, database)

    for each in job.transfers:
        if each.source in indexed:
            await _select(job, each)
            await job.source.retry(partial(copy, each.target))
    return indexes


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


@contextmanager
def _open_journals(job: Job) -> Iterator[list[Journal]]:
    with ExitStack() as stack:
        yield [
            stack.enter_context(job.journals.of(each.source, each.target).open()) for each in job.transfers
        ]


async def _prepare_journals(job: Job, journals: Sequence[Journal]) -> None:
    """Drop what earlier runs recorded about another server, and protect the keys that they have moved."""
    # A new, empty server at the target's address has deleted nothing.
    is_empty = any(each.has_earlier_runs for each in journals) and not await job.target.count_keys()
    for each, journal in zip(job.transfers, journals, strict=True):
        await job.target.select(each.target)
        if is_empty:
            journal.forget_unless_held_by(job.target.incarnations.values())
        if job.replace and (key := await _find_recreated(job, each, journal)) is not None:
            loss = (
                f"Clients have created keys again on the source after their move, such as {text_of(key)}. "
                "--replace would overwrite the only copies of the moved values."
            )
            refuse_unless_forced(job.printer, [loss], "Merge them, and delete the source's.", force=job.force)


async def _find_recreated(job: Job, transfer: Transfer, journal: Journal) -> bytes | None:
    """Return a key that release 0.7 has moved, that both sides have, and that no import has copied since."""
    await job.source.select(transfer.source)
    for moved in job.journals.of(transfer.source, transfer.target).moved_keys():
        keys = job.selection.matching(moved)
        for side in (job.source, job.target):
            (ttls,) = await side.call_each(keys, b"PTTL")
            keys = [key for key in keys if ttls[key] != _NO_KEY]
        if recreated := set(keys).difference(journal.find(keys)):
            return min(recreated)
    return None


async def _import_keys(job: Job, journals: Sequence[Journal], conflicts: Conflicts) -> Outcome:
    """Copy the keys of all databases, each with a journal from which a rerun resumes.

    `arrivals` lists the keys that were sent, to verify that the target has them.
    """
    source, target, printer = job.source, job.target, job.printer
    if job.replace or job.moves:
        for each in job.transfers:
            await _refuse_shared_keyspace(source, target, each)
    payloads = PayloadWriter(source, target)
    with open_arrivals(target) as arrivals:
        importers = []
        for each, journal in zip(job.transfers, journals, strict=True):
            import_id = job.journals.of(each.source, each.target).import_id
            copier = KeyCopier(
                payloads, journal, conflicts, printer, import_id=import_id, replace=job.replace
            )
            importers.append(Importer(each, source, target, journal, copier, arrivals))
            _announce(each, printer)
            if not journal.is_empty:
                printer.line(f"Resuming the import that {journal.path} records.")
        try:
            await arrivals.begin()
            await _copy(job, importers, conflicts)
            counts = await _finish(job, importers, arrivals)
        except CliError as problem:
            advice = "The keys that have not arrived are still on the source. Run this again to resume."
            raise CliError(str(problem), [*problem.details, advice]) from problem
    return Outcome(counts, job.orphans, payloads.unsupported, conflicts.summary(names_all=printer.as_json))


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
        infos = (target.cluster.node.info, await source.on_any_primary(read_identity))
        if not all("run_id" in info for info in infos):
            raise CliError(
                f"cannot tell whether {target.cluster.seed} is the source itself; allow SET there and PTTL "
                "on the source for shoal-import:*, or only copy, without --replace"
            )


def _same_server_error(cluster: Cluster) -> CliError:
    return CliError(f"{cluster.seed} is the source itself; name another server as the target")


def _journal_folder(printer: Printer) -> Path | None:
    """Create the folder of the journals. Returns None if it cannot be written, as in some containers."""
    try:
        folder = default_root().with_name("shoal-imports")
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        make_private(folder)
        TemporaryFile(dir=folder).close()
    except (CliError, OSError):
        printer.warning(
            "Cannot keep a journal, so a second run would not know which keys this one took. "
            "Set XDG_STATE_HOME to a writable folder."
        )
        return None
    return folder


async def _copy(job: Job, importers: Sequence[Importer], conflicts: Conflicts) -> None:
    """Copy the keys and the compaction rules of all databases."""
    with progress_for(job.printer, "Copying") as progress:
        progress.begin(0, sum(importer.transfer.keys for importer in importers))
        for importer in importers:
            await importer.send(job.selection, progress)
    trusts_scan = not any((await job.target.on_primaries(may_evict)).values())
    for importer in importers:
        await importer.confirm()
        importer.list_arrivals(trusts_scan=trusts_scan)
        rules = await _read_rules(job)
        await job.rules.copy(rules, conflicts, importer.changing_copies)
        importer.linked = linked_keys(rules)


async def _read_rules(job: Job) -> list[Rule]:
    """Read the source's compaction rules. Only a copy goes on without them: a move would destroy them."""
    try:
        return await read_compaction_rules(job.source, job.selection)
    except UnreadableRulesError as problem:
        if job.moves:
            raise
        job.printer.loss(f"The time series may lack their rules: {problem}", is_accepted=job.force)
        return []


async def _finish(job: Job, importers: Sequence[Importer], arrivals: Arrivals) -> ArrivalCounts:
    """Count what has arrived, delete it from the source in a move, and deal with the orphans."""
    counts = await arrivals.count()
    for importer in importers:
        if counts.deleted:  # the count cannot tell deleted keys from those lost in a crash
            await importer.check_receivers()
        if counts.missing:
            await importer.forget_evicted()
        importer.journal.finish_copy()
        await importer.select()
        if job.moves:
            await delete_from_source(importer, job.source, job.target, arrivals, job.selection, job.printer)
        await job.orphans.settle(importer.journal)
    return counts


def _database_limit(cluster: Cluster) -> str:
    if isinstance(cluster, StandaloneGroup):
        return f"{cluster.seed} has fewer databases"
    databases = cluster.view.databases
    kind = "cluster" if cluster.view.single_shard is None else "shard"
    return "a cluster has one database" if databases == 1 else f"this {kind} has {databases} databases"
