"""What became of the keys of an import."""

from __future__ import annotations

from typing import NamedTuple

from shoal.cli.console.output import Json, Printer
from shoal.cli.console.wording import count
from shoal.cli.transfer.arrivals import ArrivalCounts
from shoal.cli.transfer.conflicts import ConflictSummary
from shoal.cli.transfer.orphans import Orphans
from shoal.cli.transfer.payload_writer import Unsupported


class Outcome(NamedTuple):
    counts: ArrivalCounts
    orphans: Orphans
    unsupported: Unsupported
    conflicts: ConflictSummary

    @property
    def has_seen_keys(self) -> bool:
        return bool(self.counts.sent or self.conflicts.total or self.unsupported.total or self.orphans.total)

    def report(self, printer: Printer, kind: str) -> None:
        """Print what has not arrived. No advice names `--replace`: the target's value may be the good one."""
        self.orphans.report(printer)
        for name in self.conflicts.examples:
            printer.error(f"BUSYKEY: the {kind} has {name} with another value, or has deleted its copy")
        if self.conflicts.total:
            printer.error(
                f"Left out {count(self.conflicts.total, 'key')} that the {kind} has with another value or "
                "has deleted; its state may be the only copy, so check which side is right"
            )
        self.unsupported.report(printer)
        self.counts.report(printer)

    def fields(self) -> dict[str, Json]:
        return {
            "imported_keys": self.counts.held,
            "conflicts": self.conflicts.names,
            **self.counts.fields(),
            **self.orphans.fields(),
            **self.unsupported.fields(),
        }
