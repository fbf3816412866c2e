"""What became of the keys of an import, and the advice for those that are left out.

No advice may lead to overwriting a key. The target may have the only copy from an earlier move, and the
journal that would tell may be lost.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from shoal.cli.console.output import Json, Printer
from shoal.cli.console.wording import count
from shoal.cli.transfer.arrivals import ArrivalCounts
from shoal.cli.transfer.conflicts import ConflictSummary
from shoal.cli.transfer.orphans import Orphans
from shoal.cli.transfer.payload_writer import Unsupported

_KEYS_NAMED = 3
_NONE = ConflictSummary(0, [])


@dataclass(slots=True)
class Outcome:
    counts: ArrivalCounts
    orphans: Orphans
    why_kept: str = ""
    """Why the source keeps keys that were to be moved, and have not changed."""
    unsupported: Unsupported = field(default_factory=Unsupported)
    conflicts: ConflictSummary = _NONE
    """The keys that were left out because the target has another value, except the recreated ones."""
    spared: ConflictSummary = _NONE
    """The recreated keys that were left out."""
    recreated: ConflictSummary = _NONE
    """Those in `spared`, and those that clients have created since this run deleted them."""
    recopied: ConflictSummary = _NONE
    """The keys that were sent again because their copies had gone, perhaps through a client's deletion."""
    left: int = 0
    """How many of the selected keys a move has left on the source."""
    again: str = "run this again"
    """How to advise a repetition."""

    @property
    def is_complete(self) -> bool:
        return not (self._left_out or self.counts.missing or self.orphans.is_failure)

    @property
    def has_seen_keys(self) -> bool:
        return bool(self.counts.sent or self._left_out or self.left or self.orphans.total)

    @property
    def _left_out(self) -> int:
        return self.conflicts.total + self.spared.total + self.unsupported.total

    @property
    def _written_meanwhile(self) -> int:
        return 0 if self.why_kept else max(self.left - self._left_out, 0)

    def report(self, printer: Printer, source: str, target_kind: str) -> None:
        """Print what has not arrived, or has not left."""
        self.orphans.report(printer)
        if self.recopied.total:
            printer.warning(
                f"Brought back {count(self.recopied.total, 'key')} that had gone from the target since an "
                f"earlier import, such as {', '.join(self.recopied.names[:_KEYS_NAMED])}."
            )
        self._report_conflicts(printer, target_kind)
        self.unsupported.report(printer)
        self.counts.report(printer, self.again)
        self._report_recreated(printer, source)
        if self.why_kept:
            printer.warning(f"{source} keeps {count(self.left, 'key')}, because {self.why_kept}")
        changed = self._written_meanwhile - (self.recreated.total - self.spared.total)
        if changed > 0:
            printer.warning(
                f"{source} keeps {count(changed, 'key')} that changed or came meanwhile; the target has an "
                f"older value or none. Stop the application, and {self.again} to import the rest."
            )

    def _report_conflicts(self, printer: Printer, kind: str) -> None:
        for name in self.conflicts.examples:
            printer.error(f"BUSYKEY: the {kind} has {name} with another value; it was left as it is")
        if self.conflicts.total:
            printer.error(
                f"Left out {count(self.conflicts.total, 'key')} that the {kind} has with another value; "
                "it may be the only copy, so check which side is right"
            )

    def _report_recreated(self, printer: Printer, source: str) -> None:
        if self.recreated.total:
            show = printer.error if self.spared.total else printer.warning
            examples = ", ".join(self.recreated.names[:_KEYS_NAMED])
            show(
                f"{source} keeps {count(self.recreated.total, 'key')} that clients created again after a "
                f"move, such as {examples}. The target has the only copy of the moved value. Add the new "
                "data to it by hand, and then delete the source's key."
            )

    def fields(self) -> dict[str, Json]:
        return {
            "imported_keys": self.counts.held,
            "conflicts": [*self.conflicts.names, *self.spared.names],
            "recreated": self.recreated.names,
            "recopied_keys": self.recopied.total,
            "recopied": self.recopied.names,
            "written_meanwhile": self._written_meanwhile,
            **self.counts.fields(),
            **self.orphans.fields(),
            **self.unsupported.fields(),
        }
