"""Warn if an import or a comparison may not have seen the keys that the user means."""

from __future__ import annotations

from shoal.cli.console.output import Printer
from shoal.cli.transfer.dataset import Dataset
from shoal.cli.transfer.scan import scan


def warn_of_no_key(place: str, printer: Printer, *, has_pattern: bool) -> None:
    if has_pattern:
        printer.warning(f"No key in {place} matches. Check the pattern of --match.")
    else:
        printer.warning(f"Found no key in {place}. Check the address and the database.")


async def warn_of_unlisted_databases(side: Dataset, printer: Printer) -> None:
    """Warn if INFO lists no database although database 0 has keys. Others may then have some too."""
    await side.select(0)  # it may lack the one that was selected last
    if not await side.count_keys() and await has_keys(side, 0):
        printer.warning(
            f"INFO lists no database on {side.cluster.seed}. If you use one above 0, name it in the URL."
        )


async def has_keys(side: Dataset, database: int) -> bool:
    """Select a database, and return whether SCAN finds any key there."""
    await side.select(database)
    async with scan(side) as key_lists:
        async for keys in key_lists:
            if keys:
                return True
    return False
