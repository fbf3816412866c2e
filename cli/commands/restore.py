"""`shoal restore`: load a backup into a standalone server, or into a cluster with any number of shards.

A temporary server reads each snapshot or AOF, so this accepts every file that a node accepts. The keys then
travel through the tool as DUMP payloads. Existing values are kept by default, so a restore can be repeated.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AsyncExitStack
from math import inf
from pathlib import Path
from typing import NamedTuple

from shoal.cli.compaction_rules import CompactionRuleCopier, read_compaction_rules
from shoal.cli.console.output import Printer, confirm, refuse_unless_forced, text_of
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.file_checks import keys_in_doubt, read_source_header
from shoal.cli.function_libraries import load_library
from shoal.cli.migration.key_mover import MigrateOptions
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import CALL_TIMEOUT, Client, Credentials
from shoal.cli.restore_plan import Contents, Part, Plan, Rank, migrating_slots, owned_slots, plan_restore
from shoal.cli.restore_sources import find_gaps, find_sources, handoffs_beside
from shoal.cli.search_indexes import IndexCopier, databases_with_definitions, read_definitions
from shoal.cli.settings.reading import read_libraries, reason_of
from shoal.cli.snapshot_server import SnapshotServer, open_snapshot_server
from shoal.cli.topology.databases import name_databases
from shoal.cli.topology.discovery import Cluster
from shoal.cli.topology.health import check_slots, print_check
from shoal.cli.topology.info_fields import keys_by_database, parse_info
from shoal.cli.topology.liveness import require_readable_owners
from shoal.cli.topology.standalone import SingleConnection, StandaloneGroup
from shoal.cli.transfer.arrivals import ArrivalCounts, open_arrivals
from shoal.cli.transfer.conflicts import ConflictSummary, open_conflicts
from shoal.cli.transfer.dataset import Dataset
from shoal.cli.transfer.key_restorer import KeyRestorer
from shoal.cli.transfer.memory_check import MemoryCheck
from shoal.cli.transfer.sources import open_target
from shoal.cluster.slot_sets import ALL_SLOTS, bits_of
from shoal.cluster.slots import home_slot, key_slot
from shoal.cluster.state.handoff_state import HANDOFFS_FIELD, WITHHELD_HANDOFFS_FIELD, parse_handoffs

_SCAN_KEYS = 2000
_CONFLICTS_NAMED = 10
_NOTHING_RESTORED = "Nothing was restored."
_PARTLY_RESTORED = "The backup may be partly restored. Run this again to complete it."


async def run_restore(
    seed: Address,
    credentials: Credentials,
    printer: Printer,
    options: MigrateOptions,
    *,
    source: Path,
    source_database: int | None,
    target_database: int | None,
    dry_run: bool,
    yes: bool,
    force: bool,
) -> None:
    """Restore the keys, function libraries and search indexes. Fails if any of them was left out."""
    snapshots = find_sources(source)
    losses = list(find_gaps(source, snapshots))
    async with AsyncExitStack() as stack:
        server = await stack.enter_async_context(open_snapshot_server())
        sizes: dict[Path, dict[int, int]] = {}
        contents: dict[Path, Contents] = {}
        for path in (snapshot.path for snapshot in snapshots):
            sizes[path], contents[path] = await _check_file(
                server, path, printer, is_alone=len(snapshots) == 1
            )
            losses += server.omissions
        plan = plan_restore(snapshots, contents, last_wins=options.replace)
        losses += [*_unfinished_copies(plan), *_strays(plan, sizes), *_doubted(plan, contents)]
        losses += await _revived(server, plan)
        if choice := _choose(source_database, target_database):
            sizes = _only_database(choice.source, sizes, printer)
        refuse_unless_forced(printer, losses, _NOTHING_RESTORED, force=force)
        # A script gives --replace on purpose, so only a person is asked.
        asks = options.replace and not (dry_run or yes) and sys.stdin.isatty()
        if asks and not confirm(printer, f"Overwrite the keys of {seed} with {source}?", assume_yes=False):
            printer.document({})
            return
        cluster = await stack.enter_async_context(open_target(seed, credentials, options.timeout_ms))
        _require_writable(cluster, printer)
        used = {
            path: await _map_databases(path, keys, choice, cluster, printer, force=force)
            for path, keys in sizes.items()
        }
        loaded = Dataset(SingleConnection(server.link), "the snapshot", inf, options.batch_keys)
        memory_check = MemoryCheck(cluster, replace=options.replace, may_write=not dry_run)
        if await memory_check.read_limits():
            for part in plan.parts:
                printer.step(f"Measuring {part.snapshot.path.name}")
                await _measure(server, loaded, part, used[part.snapshot.path], memory_check)
        memory_check.require(printer, force=force)
        target = Dataset(cluster, "the target", CALL_TIMEOUT + options.timeout_ms / 1000)
        with open_arrivals(target) as arrivals, open_conflicts(target) as conflicts:
            keys = KeyRestorer(loaded, target, arrivals, conflicts, replace=options.replace, dry_run=dry_run)
            restorer = Restorer(keys, printer, options, plan, dry_run=dry_run)
            await arrivals.begin()
            try:
                for part in plan.parts:
                    printer.step(f"{'Comparing' if dry_run else 'Restoring'} {part.snapshot.path.name}")
                    await restorer.restore(server, part, used[part.snapshot.path], choice)
                counts = ArrivalCounts(held=keys.restored) if dry_run else await arrivals.count()
                await keys.confirm()  # last, because the count takes keys lost in a crash for deleted
            except CliError as problem:
                partly = [] if dry_run else [_PARTLY_RESTORED]
                raise CliError(str(problem), [*problem.details, *partly]) from problem
            kept = conflicts.summary(names_all=printer.as_json)
    _report_disputed(keys.disputed, printer, knows_owners=bool(owned_slots(snapshots)))
    _summarize(restorer, counts, kept, printer, dry_run=dry_run, replace=options.replace, force=force)


class DatabasePair(NamedTuple):
    """The one database to restore, with its number on each side."""

    source: int
    target: int


def _choose(source: int | None, target: int | None) -> DatabasePair | None:
    """Pair the two database numbers. One alone counts for both sides, and none means all databases."""
    numbers = [each for each in (source, target) if each is not None]
    return DatabasePair(numbers[0], numbers[-1]) if numbers else None


def _only_database(
    database: int, sizes: Mapping[Path, Mapping[int, int]], printer: Printer
) -> dict[Path, dict[int, int]]:
    """Reduce each snapshot's key counts to the chosen database, and name the others."""
    present = {index for keys in sizes.values() for index in keys}
    if present and database not in present:
        raise CliError(
            f"the backup has data only in {name_databases(present)}, so nothing was restored",
            [f"Name one, as in --from-database {min(present)}. For all, give no number, also in the URL."],
        )
    if others := present - {database}:
        printer.line(f"Leaving out {name_databases(others)}, because you named database {database}.")
    return {path: {database: keys[database]} if database in keys else {} for path, keys in sizes.items()}


async def _measure(
    server: SnapshotServer,
    loaded: Dataset,
    part: Part,
    databases: Mapping[int, int],
    memory_check: MemoryCheck,
) -> None:
    await server.load(part.snapshot.path)
    for index, into in databases.items():
        await loaded.select(index)
        await memory_check.measure(loaded, into, _slots_in(index, part.slots))


def _require_writable(cluster: Cluster, printer: Printer) -> None:
    if isinstance(cluster, StandaloneGroup):
        if primary := cluster.node.primary:
            raise CliError(f"{cluster.seed} is a replica; restore into its primary, {primary}")
        return
    health = check_slots(cluster.view)
    print_check(cluster.view, health, printer, show_nodes=False)
    require_readable_owners(cluster.view)
    if not health.sound:
        raise CliError("Please fix your cluster problems first: see the report above, and shoal fix")


async def _map_databases(
    path: Path,
    keys: Mapping[int, int],
    choice: DatabasePair | None,
    cluster: Cluster,
    printer: Printer,
    *,
    force: bool,
) -> dict[int, int]:
    """Map the snapshot's databases to those of the target, and refuse if keys have no place there."""
    if choice is not None:
        await cluster.require_database(choice.target)
        return dict.fromkeys(keys, choice.target)
    fitting = {index: index for index in keys if await cluster.has_database(index)}
    if others := [index for index in keys if keys[index] and index not in fitting]:
        loss = (
            f"{path} has keys in {', '.join(f'db{index}' for index in others)}, which {cluster.seed} lacks. "
            f"That leaves out {count(sum(keys[index] for index in others), 'key')}."
        )
        remedy = f"To keep all, restore into a standalone server with at least {max(others) + 1} databases."
        refuse_unless_forced(printer, [loss], remedy, force=force)
    return fitting


def _report_disputed(keys: Sequence[bytes], printer: Printer, *, knows_owners: bool) -> None:
    """Report the keys that have different values in two snapshots. Only one of them can be restored."""
    if not keys:
        return
    some = ", ".join(map(text_of, keys[:_CONFLICTS_NAMED]))
    problem = f"The snapshots disagree about {count(len(keys), 'key')}, such as {some}"
    if knows_owners:
        printer.line(f"{problem}. Each has the value of its slot's owner.")
    else:
        printer.error(f"{problem}. To choose their values, restore one of the files with --replace.")


async def _revived(server: SnapshotServer, plan: Plan) -> list[str]:
    """Describe the keys that one snapshot has, and another lists as deleted.

    They cannot be left out: a client may have created one again, between the moments of the two snapshots.
    """
    revived: set[bytes] = set()
    for part in plan.parts:
        if keys := [key for key in plan.tombstones if part.slots >> key_slot(key) & 1]:
            await server.load(part.snapshot.path)
            found = await server.link.call_many([("EXISTS", key) for key in keys])
            revived.update(key for key, exists in zip(keys, found, strict=True) if exists)
    return [
        f"{text_of(key)} was deleted during a migration, but comes back from another snapshot."
        for key in sorted(revived)
    ]


def _summarize(
    restorer: Restorer,
    counts: ArrivalCounts,
    keys: ConflictSummary,
    printer: Printer,
    *,
    dry_run: bool,
    replace: bool,
    force: bool,
) -> None:
    libraries = ConflictSummary(len(restorer.conflicting_libraries), sorted(restorer.conflicting_libraries))
    for kind, conflicts in (("key", keys), ("function library", libraries)):
        differing = f"{count(conflicts.total, kind)} with another value than in the backup"
        some = ", ".join(conflicts.examples)
        if conflicts.total and replace:  # only a dry run looks for them
            printer.warning(f"Would overwrite {differing}, such as {some}")
        elif conflicts.total:
            printer.error(
                f"{'Would keep' if dry_run else 'Kept'} {differing}, such as {some}; "
                "run again with --replace to overwrite them"
            )
    for name, reason in restorer.left_out_libraries.items():
        printer.error(f"The function library {name} is left out: {reason}")
    restorer.keys.unsupported.report(printer)
    restorer.rules.report(printer, force=force)
    counts.report(printer)
    total = counts.held + (keys.total if replace else 0)
    what = f"{count(total, 'key')}{restorer.indexes.report()}"
    printer.result(f"Would restore {what}. Nothing was changed." if dry_run else f"Restored {what}.")
    fields = counts.fields() | restorer.keys.unsupported.fields()
    printer.document({"restored_keys": total, "conflicts": keys.names, "dry_run": dry_run, **fields})


async def _check_file(
    server: SnapshotServer, snapshot: Path, printer: Printer, *, is_alone: bool
) -> tuple[dict[int, int], Contents]:
    """Load a snapshot. Return its contents, and the key count of each database with keys or indexes."""
    printer.step(f"Checking {snapshot.name}")
    try:
        await server.load(snapshot)
        used = dict.fromkeys(await databases_with_definitions(server.link), 0)
        used |= keys_by_database(parse_info(server.client.call("INFO", "keyspace").text))
        header = read_source_header(snapshot)
        withheld = parse_handoffs(header.get(WITHHELD_HANDOFFS_FIELD, b"").decode())
        handoffs = parse_handoffs(header.get(HANDOFFS_FIELD, b"").decode()) + withheld
        handoffs += handoffs_beside(snapshot)
        in_doubt = keys_in_doubt(header)
    except ValueError as problem:
        raise CliError(f"cannot load {snapshot}: {problem}; nothing was restored") from problem
    except CliError as problem:
        raise CliError(f"{problem}; nothing was restored", problem.details) from problem
    if is_alone and not handoffs:
        return used, Contents(ALL_SLOTS, ())  # nothing depends on where its keys are
    slots = {home_slot(index) for index in used if index}
    for keys in server.client.scan("COUNT", _SCAN_KEYS):
        slots.update(map(key_slot, keys))
    await server.link.select(0)
    found = await server.link.call_many([("EXISTS", key) for key in in_doubt])
    tombstones = [key for key, exists in zip(in_doubt, found, strict=True) if not exists]
    return used, Contents(bits_of(slots), handoffs, tombstones, withheld)


def _unfinished_copies(plan: Plan) -> Iterator[str]:
    """Name the copies of migrations that are restored, because no snapshot is known to supersede them."""
    for part in plan.parts:
        if part.rank >= Rank.PAUSED and (slots := part.slots & ~part.snapshot.owned):
            amount = count(slots.bit_count(), "slot")
            yield (
                f"{part.snapshot.path.name} was saved during a migration of {amount}. "
                "Their keys may be outdated or incomplete."
            )


def _strays(plan: Plan, sizes: Mapping[Path, Mapping[int, int]]) -> Iterator[str]:
    """Name the snapshots from which keys are restored although another node owns their slots."""
    # A node also marks the slots of stray keys as importing, so only the source's mark shows a migration.
    migrating = migrating_slots(part.snapshot for part in plan.parts)
    for part in plan.parts:
        path = part.snapshot.path
        # Valkey spreads every database over all shards, so a database away from its home slot is normal.
        home_slots = bits_of(home_slot(index) for index in sizes[path] if index)
        arriving = part.snapshot.importing & migrating
        strays = part.slots & ~arriving & ~home_slots
        if part.rank is Rank.SHADOWED and strays:
            yield (
                f"{path.name} has keys in {count(strays.bit_count(), 'slot')} that another node owns. "
                "They may be outdated or incomplete."
            )


def _doubted(plan: Plan, contents: Mapping[Path, Contents]) -> Iterator[str]:
    """Name the copies that are left out, although their node doubted that the slots' owner has the keys."""
    for path, content in contents.items():
        if left_out := content.doubted & ~plan.slots_from(path):
            yield (
                f"Leaving out the keys of {count(left_out.bit_count(), 'slot')} in {path.name}, "
                "which are from an interrupted migration. They may be outdated or incomplete, but the slots' "
                "owner may lack them. To see them, restore that file alone into an empty server."
            )


def _slots_in(database: int, wanted: int) -> int:
    """Return the slot set to restore from a database.

    A database above 0 moves and fails over as a whole, with one slot. That slot decides for all of its keys.
    """
    if database == 0:
        return wanted
    return ALL_SLOTS if wanted >> home_slot(database) & 1 else 0


class Restorer:
    """Copies snapshots into the cluster, and records what it could not copy."""

    def __init__(
        self, keys: KeyRestorer, printer: Printer, options: MigrateOptions, plan: Plan, *, dry_run: bool
    ) -> None:
        self.keys = keys
        self._dry_run = dry_run
        self._cluster = keys.target.cluster
        self._options = options
        self._plan = plan
        self.conflicting_libraries: set[str] = set()
        self.left_out_libraries: dict[str, str] = {}
        """Why the cluster or the temporary server has refused each of these, by name."""
        self.rules = CompactionRuleCopier(self._cluster)
        self.indexes = IndexCopier(self._cluster, printer, replace=options.replace, dry_run=dry_run)

    async def restore(
        self, server: SnapshotServer, part: Part, databases: Mapping[int, int], choice: DatabasePair | None
    ) -> None:
        """Load one snapshot into the temporary server, and copy its libraries, indexes and keys."""
        slots = part.slots
        await server.load(part.snapshot.path)
        link = server.link
        await self._copy_libraries(link)
        self.left_out_libraries |= server.left_out_libraries()
        await self._copy_indexes(link, slots, choice)
        for index, into in databases.items():
            if index and not _slots_in(index, slots):
                continue
            await self.keys.source.select(index)
            await self.keys.target.select(into)
            overlap = _slots_in(index, self._plan.overlap)
            await self.keys.restore(_slots_in(index, slots), overlap)
            if not self._dry_run:
                await self._copy_split_rules()

    async def _copy_indexes(self, source: Client, slots: int, choice: DatabasePair | None) -> None:
        whole = [each for each in await databases_with_definitions(source) if _slots_in(each, slots)]
        for database in (0, *whole):
            if choice and choice.source != database:
                continue
            into = choice.target if choice else database
            await source.select(database)
            await self.indexes.copy(await read_definitions(source), into)
            await self.indexes.copy_dictionaries(source, into)

    async def _copy_split_rules(self) -> None:
        """Recreate the compaction rules that span two slots. The DUMP payloads carry all others."""
        rules = await read_compaction_rules(self.keys.source)
        split = [rule for rule in rules if key_slot(rule.source) != key_slot(rule.destination)]
        await self.rules.copy(split, self.keys.conflicts)

    async def _copy_libraries(self, source: Client) -> None:
        """Copy the function libraries. One that the cluster refuses does not keep out the keys."""
        replace = self._options.replace
        for name, code in (await read_libraries(source)).items():
            try:
                if not await load_library(self._cluster, name, code, replace=replace, dry_run=self._dry_run):
                    self.conflicting_libraries.add(text_of(name))
            except ReplyError as error:
                self.left_out_libraries[text_of(name)] = reason_of(error)
