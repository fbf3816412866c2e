"""Warn if an import or a comparison may not have seen the keys that the user means."""

from __future__ import annotations

from shoal.cli.console.output import Printer


def warn_of_no_key(place: str, printer: Printer, *, has_pattern: bool) -> None:
    if has_pattern:
        printer.warning(f"No key in {place} matches. Check the pattern of --match.")
    else:
        printer.warning(f"Found no key in {place}. Check the address and the database.")
