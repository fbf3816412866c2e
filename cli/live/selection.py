"""The columns of `shoal top`, and what its keys do. No I/O."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from shoal.cli.console.wording import size
from shoal.cli.live.overview import NodeRow, Overview
from shoal.cli.observe.wording import microseconds, rate

HELP = "q quit  ? keys  j/k select  Enter details  / key  l slow log  e events  w why"
KEYS = {
    "j, k, ↓, ↑": "Select a node, or scroll a list",
    "Enter": "Show the selected node's details",
    "s, →, ←": "Sort by another column",
    "r": "Reverse the order",
    "/": "Find a key's slot and node",
    "l": "Show the costliest commands, the errors and the slow log",
    "e": "Show all events",
    "w": "Explain the problems",
    "?": "Show this list",
    "Esc": "Return to the overview",
    "q": "Quit",
}


@dataclass(frozen=True, slots=True)
class Column:
    title: str
    value: Callable[[NodeRow], float | None]
    format: Callable[[float], str] = "{:,.0f}".format
    min_screen_width: int = 0


COLUMNS = (
    Column("slots", lambda node: node.slots or None, min_screen_width=70),
    Column("keys", lambda node: node.keys, min_screen_width=80),
    Column("ops/s", lambda node: node.ops, rate),
    Column("cpu", lambda node: node.cpu_percent, "{:.0f}%".format, min_screen_width=90),
    Column("memory", lambda node: node.memory, size, min_screen_width=50),
    Column("clients", lambda node: node.clients, min_screen_width=100),
    Column("lag", lambda node: node.lag_bytes, size, min_screen_width=60),
    Column("p99", lambda node: node.latency_us, microseconds, min_screen_width=110),
    Column("errors/s", lambda node: node.errors, rate, min_screen_width=120),
)
_ORDERS = (None, *COLUMNS)
_PAGES = {"enter": "details", "e": "events", "l": "slow", "w": "why", "?": "keys", "escape": "overview"}


@dataclass(slots=True)
class Selection:
    """What the user has chosen with the keyboard, such as the page, a node and the sort order."""

    page: str = "overview"
    node_id: str = ""
    scroll: int = 0
    """How many events, slow commands or problems are skipped on their page."""
    sorted_by: Column | None = None
    is_reversed: bool = False
    lookup: str | None = None
    """The key that is being typed."""
    has_quit: bool = False

    def rows(self, overview: Overview) -> list[NodeRow]:
        column = self.sorted_by
        rows = sorted(overview.nodes, key=lambda node: -(column.value(node) or 0) if column else 0)
        return rows[::-1] if self.is_reversed else rows

    def position(self, rows: list[NodeRow]) -> int:
        return next((index for index, node in enumerate(rows) if node.id == self.node_id), 0)

    def press(self, key: str, overview: Overview) -> None:
        if self.lookup is not None:
            self.lookup = _edit(self.lookup, key)
        elif key in _PAGES:
            self.page = "overview" if self.page == _PAGES[key] else _PAGES[key]
            self.scroll = 0
            if key == "enter":
                self._move(0, overview)  # stay with this node if the order changes
        elif key in ("down", "j", "up", "k"):
            self._move(1 if key in ("down", "j") else -1, overview)
        elif key in ("s", "right", "left"):
            step = -1 if key == "left" else 1
            self.sorted_by = _ORDERS[(_ORDERS.index(self.sorted_by) + step) % len(_ORDERS)]
        elif key == "r":
            self.is_reversed = not self.is_reversed
        elif key == "/":
            self.lookup = ""
        elif key == "q":
            self.has_quit = True

    def _move(self, step: int, overview: Overview) -> None:
        lengths = {
            "events": len(overview.events),
            "slow": len(overview.slow_log),
            "why": len(overview.problems) + len(overview.cautions),
        }
        if self.page in lengths:
            self.scroll = max(0, min(self.scroll + step, lengths[self.page] - 1))
        else:
            rows = self.rows(overview)
            self.node_id = rows[max(0, min(self.position(rows) + step, len(rows) - 1))].id


def _edit(text: str, key: str) -> str | None:
    if key in ("enter", "escape"):
        return None
    if key == "backspace":
        return text[:-1]
    return text + key if len(key) == 1 else text
