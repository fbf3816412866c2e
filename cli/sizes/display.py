"""The rankings as people read them, in a terminal and on the dashboard."""

from __future__ import annotations

from dataclasses import dataclass

from shoal.cli.console.output import Printer, escape
from shoal.cli.console.wording import size
from shoal.cli.sizes.ranking import KeySize, PrefixSize, Sizes

_BAR_COLUMNS = 10
_EIGHTHS = " ▏▎▍▌▋▊▉"
_NAME_COLUMNS = 20
"""The least room for a name, however narrow the terminal is."""


@dataclass(frozen=True, slots=True)
class Row:
    """One line of a ranking. `share` is its part of all keys' memory."""

    name: str
    size: str
    share: float
    remark: str
    node: str = ""
    slot: int | None = None


def sections(sizes: Sizes) -> dict[str, list[Row]]:
    """Return the rankings that have rows, by title."""
    has_databases = any(each.database for each in sizes.keys) or any(each.database for each in sizes.prefixes)

    def row(name: str, amount: int, remark: str, node: str = "", slot: int | None = None) -> Row:
        return Row(escape(name), size(amount), amount / max(sizes.total_bytes, 1), remark, node, slot)

    def within(database: int) -> str:
        return f"db{database}, " if has_databases else ""

    rankings = {
        "Shards": [row(each.node, each.bytes, describe_keys(each.keys), each.node) for each in sizes.shards],
        "Slots": [
            row(
                str(each.slot), each.bytes, f"{describe_keys(each.keys)} on {each.node}", each.node, each.slot
            )
            for each in sizes.slots
        ],
        "Keys": [
            row(each.key, each.bytes, within(each.database) + _place(each), each.node, each.slot)
            for each in sizes.keys
        ],
        "Prefixes": [
            row(_pattern(each), each.bytes, within(each.database) + describe_keys(each.keys))
            for each in sizes.prefixes
        ],
    }
    return {title: rows for title, rows in rankings.items() if rows}


def describe_keys(number: int) -> str:
    return "1 key" if number == 1 else f"{number:,} keys"


def _place(key: KeySize) -> str:
    return key.node if key.slot is None else f"slot {key.slot}"


def _pattern(row: PrefixSize) -> str:
    return "  " * (row.depth - 1) + (f"{row.prefix}*" if row.prefix else "(no prefix)")


def summary(sizes: Sizes) -> str:
    """Give the total, and say how far the figures can be trusted."""
    if not sizes.shards:
        return "Nothing was measured."
    total = f"{size(sizes.total_bytes)} in {describe_keys(sizes.total_keys)}."
    if not sizes.is_sampled:
        return f"{total} Every key was measured."
    if sizes.measured_keys >= sizes.total_keys and sizes.has_exact_slots:
        return f"{total} Every key was measured, but prefixes are estimated from a sample."
    sample = f"{total} Sampled {describe_keys(sizes.measured_keys)}, so"
    if sizes.has_exact_slots:
        return f"{sample} prefixes are estimates. Shards and slots are exact."
    return f"{sample} the sums are estimates, and a large key may be missing."


def print_sizes(sizes: Sizes, printer: Printer) -> None:
    """Print the rankings. On a terminal, they have bars, and long names are cut to fit."""
    for title, rows in sections(sizes).items():
        has_bars = printer.is_terminal
        figures = [_figures(row, rows[0].share, has_bars=has_bars) for row in rows]
        width = max(len(row.name) for row in rows)
        if printer.width:
            width = min(width, max(printer.width - 2 - max(map(len, figures)), _NAME_COLUMNS))
        printer.heading(title)
        for row, text in zip(rows, figures, strict=True):
            name = row.name if len(row.name) <= width else f"{row.name[: width - 1]}…"
            printer.line(f"  {name:<{width}}{text}")
        printer.line()
    for gap in sizes.gaps:
        printer.error(gap)
    printer.paragraph(summary(sizes) + (" For exact figures, add --exact." if sizes.is_sampled else ""))


def _figures(row: Row, greatest: float, *, has_bars: bool) -> str:
    text = f"  {row.size:>9} {row.share:>6.1%}"
    if has_bars:
        full, eighths = divmod(max(round(8 * _BAR_COLUMNS * row.share / (greatest or 1)), 1), 8)
        text += f" {'█' * full + _EIGHTHS[eighths].strip():<{_BAR_COLUMNS}}"
    return f"{text}  {row.remark}"
