"""Presents one round of `shoal torture`, a seeded series of faults under load, as text, JSON and files."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from pathlib import Path

from shoal.cli.console.output import Json, Printer
from shoal.cli.torture.checkers import Anomaly, Finding
from shoal.cli.torture.footprints import MEGABYTE, Footprint
from shoal.cli.torture.history import Outcome
from shoal.cli.torture.results import Incident, Round

_OPERATIONS_PER_EXAMPLE = 2
_FOOTPRINT_ROWS = 13
_TITLES = {
    Anomaly.LOST: "lost writes",
    Anomaly.PHANTOM: "phantom writes",
    Anomaly.DUPLICATED: "duplicated writes",
    Anomaly.REORDERED: "reordered writes",
    Anomaly.TORN: "torn transactions",
    Anomaly.UNDONE_READ: "undone reads",
    Anomaly.STALE_READ: "stale reads",
    Anomaly.UNDONE_POP: "undone pops",
    Anomaly.UNDONE_DELETION: "undone deletions",
}


def print_round(result: Round, printer: Printer) -> None:
    """Print a table of the faults, the clients' totals, and one example of each anomaly."""
    lost = _lost_by_incident(result)
    rows = [
        [
            _seconds(each.began),
            each.description,
            _seconds(each.ended, since=each.began),
            _seconds(each.recovered, since=each.ended or 0),
            each.promoted or "-",
            _seconds(result.longest_outage(each) or None),
            f"{lost[each]:,}",
        ]
        for each in result.incidents
    ]
    printer.table(["time", "fault", "lasted", "recovery", "promoted", "outage", "lost"], rows)
    printer.line()
    if result.footprints:
        _print_footprints(result.footprints, printer)
    print_counts(result.counts, result.availability, printer)
    for finding in _examples(result):
        verdict = "a violation" if result.is_violation(finding) else "allowed with these settings"
        printer.line(f"One of the {_TITLES[finding.anomaly]} ({verdict}):")
        printer.line(f"   {finding.key.decode()} {finding.detail}")
        for operation in finding.operations[:_OPERATIONS_PER_EXAMPLE]:
            printer.line(f"   {operation}")
        if incident := result.incident_of(finding):
            printer.line(f"   fault at {incident.began:.3f}: {incident.description}")
    if result.longest_stall * 1000 > result.settings.node_timeout_ms / 4:
        printer.warning(
            f"The machine was busy and stalled the network for {result.longest_stall:.1f} s. This can cause "
            "extra failovers. Lower --rate or raise --node-timeout."
        )


def _print_footprints(footprints: Sequence[Footprint], printer: Printer) -> None:
    """Print the first, the last, and some at even distances between them."""
    shown = {row * (len(footprints) - 1) // (_FOOTPRINT_ROWS - 1) for row in range(_FOOTPRINT_ROWS)}
    rows = [
        [
            _seconds(each.time),
            each.role,
            f"{each.resident_bytes / MEGABYTE:.1f} MB",
            f"{each.data_bytes / MEGABYTE:.1f} MB",
            str(each.descriptors or "-"),
        ]
        for number, each in enumerate(footprints)
        if number in shown
    ]
    printer.table(["time", "spared node", "memory", "data", "descriptors"], rows)
    printer.line()


def print_counts(counts: Mapping[str, int], availability: float, printer: Printer) -> None:
    for kind in ("writes", "reads"):
        outcomes = ", ".join(f"{counts[f'{outcome}_{kind}']:,} {outcome}" for outcome in Outcome)
        printer.line(f"{kind:<14}{outcomes}")
    if confirmed := counts["confirmed_writes"]:
        printer.line(f"WAIT          {confirmed:,} confirmed, {counts['lost_confirmed']:,} of them lost")
    if "evicted_keys" in counts:
        printer.line(f"filler keys   {counts['filler_keys']:,} written, {counts['evicted_keys']:,} evicted")
    if "incomplete_operations" in counts:
        incomplete = counts["incomplete_operations"]
        printer.line(f"operations    {counts['faults']:,} begun, {incomplete:,} not completed")
    printer.line(f"availability  {availability:.1%}")
    found = [f"{title}: {counts[anomaly]:,}" for anomaly, title in _TITLES.items() if counts.get(anomaly)]
    printer.line(f"findings      {', '.join(found) or 'none'}")
    printer.line()


def describe_round(result: Round) -> dict[str, Json]:
    lost = _lost_by_incident(result)
    return {
        "seed": result.seed,
        "began": result.began.isoformat(),
        "seconds": round(result.seconds, 3),
        "longest_stall": round(result.longest_stall, 3),
        "failures": result.failures(),
        "counts": result.counts,
        "availability": round(result.availability, 4),
        "faults": [
            {**asdict(each), "outage": result.longest_outage(each), "lost": lost[each]}
            for each in result.incidents
        ],
        "spared_node": [asdict(each) for each in result.footprints],
        "examples": [
            {"anomaly": each.anomaly, "violation": result.is_violation(each), "text": str(each)}
            for each in _examples(result)
        ],
    }


def save_round(result: Round, directory: Path) -> None:
    """Write the report and all operations next to the nodes' logs, if a round fails or its logs are kept."""
    with (directory / "report.txt").open("w") as file:
        print(f"Seed {result.seed}. Times are seconds since {result.began}.", file=file)
        print_round(result, Printer(out=file))
        print(*result.failures(), *result.findings, sep="\n", file=file)
    with (directory / "history.txt").open("w") as file:
        for each in result.history.operations:
            print(f"client {each.client}: {each}", *each.lengths, *each.lists, file=file)
        for key, values in result.final.items():
            print("final", key.decode(), values, file=file)


def _lost_by_incident(result: Round) -> Counter[Incident | None]:
    """Count the lost writes by the fault that they are blamed on."""
    return Counter(result.incident_of(each) for each in result.findings if each.anomaly is Anomaly.LOST)


def _examples(result: Round) -> list[Finding]:
    """Return the earliest finding of each anomaly, and prefer a violation."""

    def rank(finding: Finding) -> tuple[bool, list[int]]:
        return not result.is_violation(finding), [each.number for each in finding.operations]

    examples: dict[Anomaly, Finding] = {}
    for finding in sorted(result.findings, key=rank):
        examples.setdefault(finding.anomaly, finding)
    return list(examples.values())


def _seconds(moment: float | None, since: float = 0.0) -> str:
    return "-" if moment is None else f"{moment - since:.1f} s"
