"""Draws `shoal top`. All text passes through `_text`, which escapes control characters and has no markup."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import pairwise
from math import ceil, sqrt

from rich.console import Console, ConsoleOptions, Group, RenderableType, RenderResult
from rich.layout import Layout
from rich.segment import SegmentLines
from rich.table import Table
from rich.text import Text

from shoal.cli.console.output import escape
from shoal.cli.live.overview import FAINT_HEAT, SLOTS_PER_CELL, Hot, NodeRow, Overview, SlowRow
from shoal.cli.live.selection import COLUMNS, HELP, KEYS, Selection
from shoal.cli.observe.wording import EventRow, microseconds, rate
from shoal.cluster.slots import key_slot

_TONES = {"good": "green", "warning": "yellow", "bad": "bold red", "plain": "dim"}
_COLORS = ("blue", "cyan", "magenta", "yellow", "green", "bright_blue", "bright_cyan", "bright_magenta")
_LEVELS = " ▁▂▃▄▅▆▇█"
_LABEL_WIDTH = 6
_NOTICES_SHOWN = 2
_EVENTS_IN_REPORT = 10
_HEADER_AND_FOOTER_ROWS = 2
_HEADING_ROWS = 2
_NARROW = 60
_PORT_WIDTH = 7
_HEADER = ("Commands/s", "Keys", "Memory", "Nodes up")
_SECOND_LINE = ("Latency p99", "Errors/s", "Hit rate", "Evictions/s")


def _text(text: str, style: str = "") -> Text:
    return Text(escape(text), style)


def _line(*parts: Text) -> Text:
    return Text(" ", no_wrap=True, overflow="ellipsis").join(parts)


def _color(node: NodeRow) -> str:
    return "dim" if node.colour is None else _COLORS[node.colour % len(_COLORS)]


class Screen:
    """One frame or report. `overview` has the data, and `selection` the user's page, order and cursor."""

    def __init__(self, overview: Overview, selection: Selection, width: int) -> None:
        self._overview = overview
        self._selection = selection
        self._width = width
        self._rows = selection.rows(overview)
        self._position = selection.position(self._rows)

    def report(self) -> RenderableType:
        summary = [*self._summary(self._rows, None), *_events(self._main_events()[:_EVENTS_IN_REPORT])]
        return Group(self._header(), *summary, *self._workload(self._overview.slow_log[:_EVENTS_IN_REPORT]))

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
            case "slow":
                return self._workload(self._overview.slow_log[self._selection.scroll :][:height])
            case "why":
                return self._problems()
            case "keys":
                return self._list("Keys", list(KEYS.items()), "")
        room = max(height // 2 - 3, 1)
        first = max(self._position + 1 - room, 0)
        summary = Group(*self._summary(self._rows[first : first + room], selected))
        return [_WithEvents(summary, self._main_events(), height - _HEADER_AND_FOOTER_ROWS)]

    def _main_events(self) -> list[EventRow]:
        return [event for event in self._overview.events if not event.is_detail]

    def _header(self) -> Text:
        overview = self._overview
        return _line(_text(f" {overview.state} ", f"reverse {_TONES[overview.tone]}"), self._totals(_HEADER))

    def _totals(self, names: Iterable[str]) -> Text:
        totals = self._overview.total_texts
        gaps = self._overview.gaps
        return _line(
            *(_line(_text(f" {name}", "dim"), _text(totals[name] + "*" * (name in gaps))) for name in names)
        )

    def _footer(self) -> Text:
        key = self._selection.lookup
        if key is None:
            return _line(_text(HELP, "dim"))
        slot = key_slot(key.encode())
        owner = self._overview.owner_of(slot)
        place = f"slot {slot} on {owner.address if owner else 'no node'}"
        if not self._overview.is_cluster:
            place = "a standalone server has no slots"
        return _line(_text(f"Key: {key}_", "bold"), _text(place if key else ""), _text("(Esc closes)", "dim"))

    def _summary(self, rows: list[NodeRow], selected: NodeRow | None) -> list[RenderableType]:
        overview = self._overview
        shown = None if selected is None else _NOTICES_SHOWN
        notices = [
            *(_text(f"! {problem.summary}", "red") for problem in overview.problems),
            *(_text(f"! {caution.summary}", "yellow") for caution in overview.cautions),
        ]
        hidden = len(self._rows) - len(rows)
        remarks = []
        if hidden:
            remarks.append(f"and {hidden} more")
        if overview.gaps:
            remarks.append("* leaves out nodes that gave no figure")
        return [
            self._totals(_SECOND_LINE),
            *(self._slot_map() if overview.is_cluster else ()),
            *map(_line, notices[:shown]),
            *(_line(_text(plan.text, "cyan")) for plan in overview.plans[:shown]),
            *(_line(_text(move.text, "cyan")) for move in overview.moves[:shown]),
            self._nodes(rows, selected),
            _line(*(_text(f"  {remark}", "dim") for remark in remarks)),
            self._hot_lists(),
        ]

    def _hot_lists(self) -> RenderableType:
        overview = self._overview
        has_room = self._width >= _NARROW
        keys = _hot("Hot keys", overview.hot_keys, overview.keys_note, with_nodes=has_room)
        if not (overview.is_cluster and has_room):
            return keys
        both = Table.grid(expand=True, padding=(0, 3))
        both.add_column(ratio=2)
        both.add_column(ratio=3)
        needed = max((len(f"16383 {each.label} {each.node}") for each in overview.hot_slots), default=0)
        has_room = needed + 3 <= self._width * 2 // 5  # a slot's number matters more than its node
        both.add_row(_hot("Hot slots", overview.hot_slots, overview.slots_note, with_nodes=has_room), keys)
        return both

    def _slot_map(self) -> list[Text]:
        """The ring, unrolled into one line, with the traffic below it."""
        heat = self._overview.heat
        width = max(min(self._width - _LABEL_WIDTH, len(heat)), 1)
        spans = list(pairwise(len(heat) * column // width for column in range(width + 1)))
        owners = Text()
        for start, _ in spans:
            if node := self._overview.owner_of(start * SLOTS_PER_CELL):
                owners.append("x" if node.is_down else "█▓"[(node.colour or 0) % 2], _color(node))
            else:
                owners.append("·", "red")
        hottest = max(*heat, FAINT_HEAT)
        bars = "".join(_LEVELS[ceil(sqrt(max(heat[a:b]) / hottest) * (len(_LEVELS) - 1))] for a, b in spans)
        return [_line(_text("slots", "dim"), owners), _line(_text("heat ", "dim"), _text(bars, "yellow"))]

    def _nodes(self, rows: list[NodeRow], selected: NodeRow | None) -> Table:
        order = self._selection.sorted_by
        arrow = "▲" if self._selection.is_reversed else "▼"
        columns = [each for each in COLUMNS if self._width >= each.min_screen_width or each is order]
        has_role = self._width >= _NARROW
        table = Table(box=None, expand=True, padding=(0, 1, 0, 0), pad_edge=False)
        # Addresses differ at their ends, so they lose their beginnings if there is no room.
        room = min(max(len(node.label) for node in rows), max(self._width // 2 - 2, _PORT_WIDTH))
        table.add_column("  node", no_wrap=True, min_width=room + 2)
        for title in ["role"] * has_role + ["state"]:
            table.add_column(title, no_wrap=True)
        for column in columns:
            table.add_column(column.title + (arrow if column is order else ""), justify="right", no_wrap=True)
        for node in rows:
            figures = ("-" if (value := each.value(node)) is None else each.format(value) for each in columns)
            address = node.label if len(node.label) <= room else f"…{node.label[1 - room :]}"
            table.add_row(
                _line(_text(">" if node is selected else "■", _color(node)), _text(address)),
                *[_text(node.role)] * has_role,
                _text(node.state, _TONES[node.tone]),
                *map(_text, figures),
                style="bold" if node is selected else "",
            )
        return table

    def _details(self, node: NodeRow, height: int) -> list[RenderableType]:
        table = Table.grid(padding=(0, 2))
        for name, value in node.details.items():
            table.add_row(_text(name, "dim"), _text(value))
        title = _line(_text(node.label, "bold"), _text(node.role), _text(node.state, _TONES[node.tone]))
        events = [event for event in self._overview.events if event.node == node.id]
        return ["", title, table, *_events(events[:height], wrap=True)]

    def _problems(self) -> list[RenderableType]:
        lines: list[RenderableType] = []
        problems = [*self._overview.problems, *self._overview.cautions]
        for problem in problems[self._selection.scroll :] or problems:
            style = "bold yellow" if problem in self._overview.cautions else "bold red"
            lines += ["", _text(problem.summary, style), *map(_text, problem.evidence)]
            lines.append(_text(f"What to do: {problem.advice}", "bold"))
        return lines or ["", _text("No problem found.", "green")]

    def _workload(self, slow_log: list[SlowRow]) -> list[RenderableType]:
        overview = self._overview
        commands = [
            (
                each.name,
                f"{rate(each.rate)}/s",
                f"{microseconds(each.mean_us)} each",
                f"{each.share:.0%} of the time",
            )
            for each in overview.commands
        ]
        errors = [(each.code, f"{each.count:,}", f"from {each.nodes}") for each in overview.error_replies]
        slow = [
            (_clock(each.time), microseconds(each.microseconds), each.node, each.command) for each in slow_log
        ]
        latency_note = overview.latency_note and f"Latency: {overview.latency_note}"
        unknown = "Unknown." if overview.totals["Errors/s"] is None else ""
        return [
            *self._list("Commands", commands, latency_note or unknown),
            *self._list("Errors", errors, unknown),
            *self._list("Slow log", slow, overview.slow_note),
        ]

    def _list(self, title: str, rows: Sequence[Sequence[str]], note: str) -> list[RenderableType]:
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        lines = [_line(_text("  ".join(map(str.ljust, row, widths)).rstrip())) for row in rows]
        return ["", _text(title, "bold"), *lines, *_remark(note, is_empty=not rows)]


@dataclass(frozen=True, slots=True)
class _WithEvents:
    """Draws `body`, and as many events as then fit in `height` rows. If none does, it omits their heading."""

    body: RenderableType
    events: Sequence[EventRow]
    height: int

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        lines = console.render_lines(self.body, options.reset_height())
        yield SegmentLines(lines, new_lines=True)
        room = self.height - len(lines) - _HEADING_ROWS
        if room > 0 and self.events:
            yield from _events(self.events[:room])


def _remark(note: str, *, is_empty: bool) -> list[Text]:
    return [_text(note or "None right now.", "dim")] if note or is_empty else []


def _clock(moment: float) -> str:
    return time.strftime("%H:%M:%S", time.localtime(moment))


def _hot(title: str, items: list[Hot], note: str, *, with_nodes: bool) -> Group:
    table = Table.grid(expand=True, padding=(0, 1))
    table.add_column(ratio=1, no_wrap=True)
    table.add_column(justify="right", no_wrap=True)
    table.add_column(no_wrap=True)
    for item in items:
        table.add_row(_text(item.name), _text(item.label), _text(item.node if with_nodes else "", "dim"))
    return Group(_text(title, "bold"), table, *_remark(note, is_empty=not items))


def _events(events: Iterable[EventRow], *, wrap: bool = False) -> list[RenderableType]:
    table = Table.grid(expand=True, padding=(0, 1))
    table.add_column(no_wrap=True)
    table.add_column(no_wrap=True)
    table.add_column(ratio=1, no_wrap=not wrap)
    for event in events:
        table.add_row(
            _text(_clock(event.time), "dim"),
            _text(event.kind, _TONES[event.tone]),
            _text(f"{event.text} {event.remark}"),
        )
    return ["", _text("Events", "bold"), table]
