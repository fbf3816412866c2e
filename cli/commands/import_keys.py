"""`shoal import`: move or copy keys from a standalone server into a cluster or another standalone server."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from shoal.cli.compaction_rules import RuleCopier, printed_if_interrupted, read_rules
from shoal.cli.console.output import Printer, text_of
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.function_libraries import copy_libraries
from shoal.cli.migration.arrivals import Arrivals, Tally, open_arrivals, print_result
from shoal.cli.migration.importer import Importer
from shoal.cli.migration.key_mover import MigrateOptions
from shoal.cli.migration.progress import progress_for
from shoal.cli.migration.room import Room
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Client, Credentials, connected
from shoal.cli.search_indexes import IndexCopier, databases_with_definitions
from shoal.cli.topology.databases import name_databases
from shoal.cli.topology.discovery import Cluster, expect_text
from shoal.cli.topology.health import check
from shoal.cli.topology.info_fields import keys_by_database, parse_info
from shoal.cli.topology.plain_ports import has_cluster_directive
from shoal.cli.topology.reports import report
from shoal.cli.topology.standalone import StandaloneGroup, open_any
from shoal.cli.topology.usual_ports import has_process

_KEYS_NAMED = 10
_FULL = "the target is full."
_UNCONFIRMED = "the target refuses EXISTS for them, so it may not hold them."
_NO_SCRIPTS = "a move into a cache needs EVAL, DUMP, PTTL and DEL there: "


class Transfer(NamedTuple):
    """A database to import, with its number on each side."""

    source: int
    target: int
    keys: int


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
        room = Room(cluster, replace=options.replace)
        if await room.read_limits():
            for each in transfers:
                await room.measure(link, each.source, into=each.target)
        room.require(printer, force=force)
        has_functions = await copy_libraries(link, cluster, printer, replace=options.replace)
        indexes, rules = IndexCopier(cluster, printer, replace=options.replace), RuleCopier(cluster)
        for each in transfers:
            if each.source in indexed:
                await _select(cluster, link, each)
                await indexes.copy_from_server(link, source_credentials, each.target)
        with open_arrivals(cluster) as arrivals:
            importer = Importer(cluster, link, arrivals, options, copy=copy)
            linked = await _send(cluster, link, importer, rules, transfers, printer, copy=copy)
            tally, why_kept = await _finish(importer, arrivals, linked)
        sizes = keys_by_database(await _read_info(link))
    left = sum(sizes.pop(each.source, 0) for each in transfers)
    _report_conflicts(importer.conflicts, kind, printer)
    rules.report(printer)
    tally.report(printer)
    written = 0 if copy or why_kept else max(left - len(importer.conflicts), 0)
    if why_kept:
        printer.warning(f"{source} keeps {count(left, 'key')}, because {why_kept}")
    if written and importer.deletes_later:
        printer.warning(
            f"{source} keeps {count(written, 'key')} that changed or came meanwhile; the target has an older "
            "value or none. Run this again with --replace to import them."
        )
    elif written:
        printer.warning(f"{source} got {count(written, 'key')} meanwhile; run this again to import the rest.")
    skipped = {f"db{index}": size for index, size in sizes.items() if source_database is None}
    result = f"Imported {count(tally.held, 'key')}{indexes.report()}."
    if skipped:
        limit = _database_limit(cluster) if target_database is None else "the target's URL names one database"
        printer.warning(f"{source} has keys in {', '.join(skipped)}; {limit}: these stay.")
        printer.line(f"{result} Left out {count(sum(skipped.values()), 'key')} of other databases.")
    else:
        if sizes:
            printer.line(f"{source} keeps {name_databases(sizes)}, because --from names one database.")
        print_result(printer, result)
    conflicts = [text_of(key) for key in importer.conflicts]
    fields = {"written_meanwhile": written, "skipped_keys": sum(skipped.values()), **tally.fields()}
    printer.document({"imported_keys": tally.held, "conflicts": conflicts, **fields})
    return 1 if conflicts or rules.failures or indexes.has_failed or tally.missing or not has_functions else 0


def _choose_databases(
    address: Address, sizes: Mapping[int, int], indexed: Sequence[int], source: int | None, target: int | None
) -> list[Transfer]:
    """All of them, unless a URL has a number."""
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
    if isinstance(cluster, StandaloneGroup):
        if "run_id" in source_info and source_info["run_id"] == cluster.node.info.get("run_id"):
            raise CliError(f"{cluster.seed} is the source itself; name another server as the target")
        if primary := cluster.node.primary:
            raise CliError(f"{cluster.seed} is a replica; import into its primary, {primary}")
    else:
        health = check(cluster.view)
        report(cluster.view, health, printer)
        if not health.sound:
            raise CliError(
                "Please fix your cluster problems before importing: see the report above, and shoal fix"
            )


async def _refuse_cluster_as_source(cluster: Cluster, link: Client, info: Mapping[str, str]) -> None:
    """From the target's own plain port, keys would move onto themselves. Its user may lack CONFIG GET."""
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


async def _send(
    cluster: Cluster,
    link: Client,
    importer: Importer,
    copier: RuleCopier,
    transfers: Sequence[Transfer],
    printer: Printer,
    *,
    copy: bool,
) -> set[tuple[int, bytes]]:
    """Send all databases. Returns the keys that compaction rules link, each with its database."""
    linked: set[tuple[int, bytes]] = set()
    await importer.begin()
    for each in transfers:
        into = f" into DB {each.target}" if each.target != each.source else ""
        printer.line(f"*** Importing {each.keys} keys from DB {each.source}{into}")
    with progress_for(printer, "Copying" if copy else "Moving") as progress:
        progress.begin(0, sum(each.keys for each in transfers))
        for each in transfers:
            await _select(cluster, link, each)
            rules = await read_rules(link)
            linked.update((each.target, key) for rule in rules for key in (rule.source, rule.destination))
            with printed_if_interrupted(() if copy else rules, printer):
                await copier.copy(rules, await importer.send(each.source, each.target, progress))
    return linked


async def _finish(
    importer: Importer, arrivals: Arrivals, linked: set[tuple[int, bytes]]
) -> tuple[Tally, str]:
    """Count what arrived. The text says why the source keeps keys that were to be moved."""
    tally = await arrivals.count()
    if not importer.deletes_later:
        return tally, ""
    if tally.missing or tally.evicted:
        return tally, _FULL
    if importer.script_refusal:
        return tally, _NO_SCRIPTS + importer.script_refusal
    try:
        why_kept = "" if await importer.delete_copied(linked) else _FULL
    except ReplyError as error:
        why_kept = _NO_SCRIPTS + str(error)
    return await arrivals.count(), why_kept or (_UNCONFIRMED if importer.unconfirmed else "")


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
