"""`shoal compare`: check that two servers or clusters have the same keys, values and expiries."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from shoal.cli.console.output import Json, Printer, text_of
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.function_libraries import list_libraries
from shoal.cli.migration.progress import progress_for
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import CALL_TIMEOUT, Credentials
from shoal.cli.search_indexes import Definitions, find_indexed_databases, read_comparable_definitions
from shoal.cli.transfer.coverage import warn_of_no_key
from shoal.cli.transfer.dataset import Dataset
from shoal.cli.transfer.scan import count_matching
from shoal.cli.transfer.selection import Selection
from shoal.cli.transfer.sources import describe_stale_replica, open_source, read_identity
from shoal.cli.transfer.verifier import Finding, Findings, list_unmatched, verify
from shoal.cli.values.comparison import Kind

_OBVIOUS_DIFFERENCES = 10
"""So many need no summary."""
_DESCRIPTIONS = {
    Kind.ONLY_IN_A: "only in A",
    Kind.ONLY_IN_B: "only in B",
    Kind.TYPE: "another type",
    Kind.VALUE: "another value",
    Kind.TTL: "another TTL",
    Kind.UNREADABLE: "unreadable",
}


class Side(NamedTuple):
    """A server or a cluster, as the command line gives it."""

    address: Address
    credentials: Credentials
    database: int | None
    timeout_ms: int


async def run_compare(first: Side, second: Side, printer: Printer, *, patterns: Sequence[bytes]) -> None:
    """Compare all databases, or the one that the URLs name."""
    findings = Findings()
    selection = Selection(tuple(patterns))
    async with (
        open_source(first.address, first.credentials, first.timeout_ms) as cluster_a,
        open_source(second.address, second.credentials, second.timeout_ms) as cluster_b,
    ):
        printer.step(f"Comparing {first.address} (A) with {second.address} (B)")
        a = Dataset(cluster_a, "A", CALL_TIMEOUT + first.timeout_ms / 1000)
        b = Dataset(cluster_b, "B", CALL_TIMEOUT + second.timeout_ms / 1000)
        sizes_a = await a.count_keys()
        sizes_b = await b.count_keys()
        named = [side.database for side in (first, second) if side.database is not None]
        if len(set(named)) < 2 and set(a.incarnations.values()) & set(b.incarnations.values()):
            raise CliError(f"{first.address} and {second.address} lead to the same data; name two copies")
        # INFO only adds databases: a Sentinel, a proxy or a hosted service may list none.
        pairs = {named[0]: named[-1]} if named else {each: each for each in sorted({0, *sizes_a, *sizes_b})}
        if not patterns:
            await _compare_definitions(a, b, printer, named)
        total = 0
        for database in pairs.keys() & sizes_a.keys():
            total += await count_matching(a, database, selection) if patterns else sizes_a[database]
        with progress_for(printer, "Comparing", "Compared") as progress:
            progress.begin(0, total)
            for in_a, in_b in pairs.items():
                has_a = await _select(a, in_a, is_required=bool(named) or in_a in (0, *sizes_a))
                has_b = await _select(b, in_b, is_required=bool(named) or in_b in (0, *sizes_b))
                if has_a and has_b:
                    await verify(a, b, selection, findings, progress)
                elif has_a:
                    await list_unmatched(a, Kind.ONLY_IN_A, selection, findings)
                else:
                    await list_unmatched(b, Kind.ONLY_IN_B, selection, findings)
        for side in (a, b):
            if problem := describe_stale_replica(side.cluster.seed, await side.on_any_primary(read_identity)):
                printer.error(problem)
    if not findings.compared:
        warn_of_no_key("A or B", printer, has_pattern=bool(patterns))
    _report(findings, printer, shows_databases=not named and any(pairs))


async def _compare_definitions(a: Dataset, b: Dataset, printer: Printer, named: Sequence[int]) -> None:
    """Compare the function libraries and the search indexes. `named` has the databases of the URLs.

    If there are any, B only needs what an import would bring from A, because its databases share the rest.
    """
    if named:
        has_indexes = named[0] in await find_indexed_databases(a)
        databases = ([named[0]], [named[-1]]) if has_indexes else ([], [])
    else:
        databases = await find_indexed_databases(a), await find_indexed_databases(b)
    found = []
    for side, indexed in zip((a, b), databases, strict=True):
        try:
            found.append(await _read_definitions(side, indexed, shows_databases=not named))
        except CliError as error:
            printer.error(
                f"Cannot read the function libraries or search indexes of {side.cluster.seed}: {error}. "
                "To compare only the keys, add --match '*'."
            )
            return
    in_a, in_b = found
    for name in sorted(in_a if named else in_a.keys() | in_b.keys()):
        if name not in in_a or name not in in_b:
            printer.error(f"The {name} is only in {'A' if name in in_a else 'B'}.")
        elif in_a[name] != in_b[name]:
            printer.error(f"The {name} has another definition.")


async def _read_definitions(
    side: Dataset, databases: Sequence[int], *, shows_databases: bool
) -> dict[str, list[bytes]]:
    """Return the libraries, and the search definitions of these databases, by their descriptions."""

    async def read_indexes() -> Definitions:
        link = side.cluster.key_connection(side.owner_of(b""))
        return await read_comparable_definitions(link, side.cluster.credentials)

    libraries = await list_libraries(side)
    found = {f"function library {text_of(name)}": [code] for name, code in libraries.items()}
    for database in databases:
        await _select(side, database, is_required=True)
        where = f" in database {database}" if database and shows_databases else ""
        found |= {name.description + where: words for name, words in (await side.retry(read_indexes)).items()}
    return found


async def _select(side: Dataset, database: int, *, is_required: bool) -> bool:
    """Select a database, and return whether the side has it."""
    try:
        await side.select(database)
    except ReplyError as error:
        if is_required:
            raise CliError(f"{side.cluster.seed} does not serve database {database}: {error}") from error
        return False
    return True


def _report(findings: Findings, printer: Printer, *, shows_databases: bool) -> None:
    listed = sorted(findings.listed, key=lambda each: (each.database, each.key))
    for each in listed:
        database = f"db{each.database} " if shows_databases else ""
        detail = f" ({each.difference.detail})" if each.difference.detail else ""
        changing = ", and keeps changing" if each.is_changing else ""
        printer.line(
            f"{database}{text_of(each.key)}: {_DESCRIPTIONS[each.difference.kind]}{detail}{changing}"
        )
    total = findings.counts.total()
    if total > len(listed):
        printer.line(f"... and {total - len(listed)} more. Select some with --match.")
    if total > _OBVIOUS_DIFFERENCES:
        kinds = [f"{_DESCRIPTIONS[kind]} ({number})" for kind, number in findings.counts.most_common()]
        printer.line(f"By kind: {', '.join(kinds)}")
    if total:
        printer.error(f"Found {count(total, 'difference')} in {count(findings.compared, 'key')}.")
    elif printer.errors:
        printer.line(f"Compared {count(findings.compared, 'key')}, which are equal.")
    else:
        printer.ok(f"No difference in {count(findings.compared, 'key')}.")
    printer.document(
        {
            "compared_keys": findings.compared,
            "different_keys": total,
            "kinds": {kind.value: findings.counts[kind] for kind in Kind},
            "differences": list(map(_as_json, listed)),
        }
    )


def _as_json(finding: Finding) -> Json:
    return {
        "database": finding.database,
        "key": text_of(finding.key),
        "kind": finding.difference.kind.value,
        "detail": finding.difference.detail,
        "changing": finding.is_changing,
    }
