"""Draws `shoal top`. All text passes through `_text`, which escapes control characters and has no markup."""

from __future__ import annotations

import time
from collections.abc import Iterable
from itertools import pairwise
from math import ceil, sqrt

from rich.console import Group, RenderableType
from rich.layout import Layout
from rich.table import Table
from rich.text import Text

from shoal.cli.console.output import escape
from shoal.cli.live.overview import SLOTS_PER_CELL, Hot, NodeRow, Overview
from shoal.cli.live.selection import COLUMNS, HELP, Selection
from shoal.cli.observe.wording import EventRow
from shoal.cluster.slots import key_slot

_TONES = {"good": "green", "warning": "yellow", "bad": "bold red", "plain": "dim"}
_COLORS = ("blue", "cyan", "magenta", "yellow", "green", "bright_blue", "bright_cyan", "bright_magenta")
_LEVELS = " ▁▂▃▄▅▆▇█"
_LABEL_WIDTH = 6
_NOTICES_SHOWN = 2
_EVENTS_IN_REPORT = 10


def _text(text: str, style: str = "") -> Text:
    return Text(escape(text), style)


def _line(*parts: Text) -> Text:
    return Text(" ", no_wrap=True, overflow="ellipsis").join(parts)


def _color(node: NodeRow) -> str:
    return "dim" if node.colour is None else _COLORS[node.colour % len(_COLORS)]


class Screen:
    def __init__(self, overview: Overview, selection: Selection, width: int) -> None:
        self._overview, self._selection, self._width = overview, selection, width
        self._rows = selection.rows(overview)
        self._position = selection.position(self._rows)

    def report(self) -> RenderableType:
        return Group(self._header(), *self._summary(self._rows, None, _EVENTS_IN_REPORT))

    def frame(self, height: int) -> RenderableType:
        layout = Layout()
        layout.split_column(
            Layout(Group(self._header(), *self._page(height))), Layout(self._footer(), size=1)
        )
        return layout

    def _page(self, height: int) -> list[RenderableType]:
        selected = self._rows[self._position]
        match self._selection.page:
            case "details":
                return self._details(selected, height)
            case "events":
                return _events(self._overview.events[self._selection.scroll :][:height], wrap=True)
            case "why":
                return self._problems()
        room = max(height // 2 - 3, 1)
        first = max(self._position + 1 - room, 0)
        return self._summary(self._rows[first : first + room], selected, height // 2)

    def _header(self) -> Text:
        overview = self._overview
        totals = (_line(_text(f" {name}", "dim"), _text(value)) for name, value in overview.totals.items())
        return _line(_text(f" {overview.state} ", f"reverse {_TONES[overview.tone]}"), *totals)

    def _footer(self) -> Text:
        key = self._selection.lookup
        if key is None:
            return _line(_text(HELP, "dim"))
        slot = key_slot(key.encode())
        owner = self._overview.owner_of(slot)
        place = f"slot {slot} on {owner.address if owner else 'no node'}"
        return _line(_text(f"Key: {key}_", "bold"), _text(place if key else ""), _text("(Esc closes)", "dim"))

    def _summary(self, rows: list[NodeRow], selected: NodeRow | None, events: int) -> list[RenderableType]:
        overview, hot = self._overview, Table.grid(expand=True, padding=(0, 3))
        hot.add_column(ratio=2)
        hot.add_column(ratio=3)
        hot.add_row(
            _hot("Hot slots", overview.hot_slots, overview.slots_note),
            _hot("Hot keys", overview.hot_keys, overview.keys_note),
        )
        shown = None if selected is None else _NOTICES_SHOWN
        hidden = len(self._rows) - len(rows)
        return [
            *self._slot_map(),
            *(_line(_text(f"! {problem.summary}", "red")) for problem in overview.problems[:shown]),
            *(_line(_text(move.text, "cyan")) for move in overview.moves[:shown]),
            self._nodes(rows, selected),
            _text(f"  and {hidden} more" if hidden else "", "dim"),
            hot,
            *_events(overview.events[:events]),
        ]

    def _slot_map(self) -> list[Text]:
        """The ring, unrolled into one line, with the traffic below it."""
        heat = self._overview.heat
        width = max(min(self._width - _LABEL_WIDTH, len(heat)), 1)
        spans = list(pairwise(len(heat) * column // width for column in range(width + 1)))
        owners = Text()
        for start, _ in spans:
            if node := self._overview.owner_of(start * SLOTS_PER_CELL):
                owners.append("x" if node.tone == "bad" else "█▓"[(node.colour or 0) % 2], _color(node))
            else:
                owners.append("·", "red")
        hottest = max(*heat, 1)
        bars = "".join(_LEVELS[ceil(sqrt(max(heat[a:b]) / hottest) * (len(_LEVELS) - 1))] for a, b in spans)
        return [_line(_text("slots", "dim"), owners), _line(_text("heat ", "dim"), _text(bars, "yellow"))]

    def _nodes(self, rows: list[NodeRow], selected: NodeRow | None) -> Table:
        order, arrow = self._selection.sorted_by, "▲" if self._selection.is_reversed else "▼"
        columns = [each for each in COLUMNS if self._width >= each.min_screen_width or each is order]
        table = Table(box=None, expand=True, padding=(0, 1, 0, 0), pad_edge=False)
        for title in ("  node", "role", "state"):
            table.add_column(title, no_wrap=True)
        for column in columns:
            table.add_column(column.title + (arrow if column is order else ""), justify="right", no_wrap=True)
        for node in rows:
            figures = ("-" if (value := each.value(node)) is None else each.format(value) for each in columns)
            table.add_row(
                _line(_text(">" if node is selected else "■", _color(node)), _text(node.address)),
                _text(node.role),
                _text(node.state, _TONES[node.tone]),
                *map(_text, figures),
                style="bold" if node is selected else "",
            )
        return table

    def _details(self, node: NodeRow, height: int) -> list[RenderableType]:
        table = Table.grid(padding=(0, 2))
        for name, value in node.details.items():
            table.add_row(_text(name, "dim"), _text(value))
        title = _line(_text(node.address, "bold"), _text(node.role), _text(node.state, _TONES[node.tone]))
        events = [event for event in self._overview.events if event.node == node.id]
        return ["", title, table, *_events(events[:height], wrap=True)]

    def _problems(self) -> list[RenderableType]:
        lines: list[RenderableType] = []
        problems = self._overview.problems
        for problem in problems[self._selection.scroll :] or problems:
            lines += ["", _text(problem.summary, "bold red"), *map(_text, problem.evidence)]
            lines.append(_text(f"What to do: {problem.advice}", "bold"))
        return lines or ["", _text("No problem found.", "green")]


def _hot(title: str, items: list[Hot], note: str) -> Group:
    table = Table.grid(expand=True, padding=(0, 1))
    table.add_column(ratio=1, no_wrap=True)
    table.add_column(justify="right", no_wrap=True)
    table.add_column(no_wrap=True)
    for item in items:
        table.add_row(_text(item.name), _text(item.label), _text(item.node, "dim"))
    remarks = [_text(note or "None right now.", "dim")] if note or not items else []
    return Group(_text(title, "bold"), table, *remarks)


def _events(events: Iterable[EventRow], *, wrap: bool = False) -> list[RenderableType]:
    table = Table.grid(expand=True, padding=(0, 1))
    table.add_column(no_wrap=True)
    table.add_column(no_wrap=True)
    table.add_column(ratio=1, no_wrap=not wrap)
    for event in events:
        moment = time.strftime("%H:%M:%S", time.localtime(event.time))
        table.add_row(
            _text(moment, "dim"), _text(event.kind, _TONES[event.tone]), _text(f"{event.text} {event.remark}")
        )
    return ["", _text("Events", "bold"), table]
