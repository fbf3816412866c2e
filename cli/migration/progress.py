"""Progress of a slot migration or an import: a live bar on a terminal, otherwise plain lines."""

from __future__ import annotations

import time
from collections.abc import Sequence
from types import TracebackType
from typing import TYPE_CHECKING, Protocol

from shoal.cli.console.output import Printer
from shoal.cli.console.wording import count
from shoal.cluster.slots import slot_ranges

if TYPE_CHECKING:
    from rich.progress import Progress as RichProgress
    from rich.progress import TaskID


class ProgressDisplay(Protocol):
    """Receives progress reports. Leaving the context manager ends the display."""

    def begin(self, slots: int, keys: int) -> None: ...
    def keys(self, count: int, size: int = 0) -> None: ...
    def moved(self, slots: Sequence[int], keys: int, source: str, target: str) -> None: ...
    def warn(self, text: str) -> None: ...
    def __enter__(self) -> ProgressDisplay: ...
    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None: ...


class PlainProgress:
    """Prints a line for each group of slots moved, and the progress within a group that takes long."""

    def __init__(self, printer: Printer, verb: str, past_verb: str = "Copied") -> None:
        self._printer = printer
        self._verb = verb
        self._past_verb = past_verb
        self._started = time.monotonic()
        self._printed = self._started
        self._keys = 0
        self._all_keys = 0
        self._bytes = 0

    def begin(self, slots: int, keys: int) -> None:
        self._all_keys += keys
        with_slots = f"{count(slots, 'slot')} with " if slots else ""
        self._printer.line(f"{self._verb} {with_slots}about {count(keys, 'key')}.")

    def keys(self, count: int, size: int = 0) -> None:
        self._keys += count
        self._bytes += size
        now = time.monotonic()
        if now - self._printed >= _REPORT_EVERY_SECONDS and self._keys > 0 and self._bytes > 0:
            self._printed = now
            left = (now - self._started) * max(self._all_keys - self._keys, 0) / self._keys
            done = f"{self._keys}/{self._all_keys} keys{_size(self._bytes)}"
            self._printer.line(f"{self._past_verb} {done}, about {left:.0f} s left")

    def moved(self, slots: Sequence[int], keys: int, source: str, target: str) -> None:
        ranges = ",".join(f"{a}-{b}" if a != b else str(a) for a, b in slot_ranges(slots))
        noun = "slot" if len(slots) == 1 else "slots"
        self._printer.line(f"Moved {noun} {ranges} from {source} to {target}: {count(keys, 'key')}")

    def warn(self, text: str) -> None:
        self._printer.warning(text)

    def __enter__(self) -> PlainProgress:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        """There is nothing to close."""


class BarProgress:
    """Shows slots, keys, bytes, keys per second and remaining time, as far as they fit on one line."""

    def __init__(self, printer: Printer) -> None:
        self._printer = printer
        self._bar: RichProgress | None = None
        self._task: TaskID | None = None
        self._started = 0.0
        self._slots = 0
        self._all_slots = 0
        self._keys = 0
        self._all_keys = 0
        self._bytes = 0

    def begin(self, slots: int, keys: int) -> None:
        from rich.progress import BarColumn, TextColumn, TimeRemainingColumn
        from rich.progress import Progress as RichProgress
        from rich.table import Column

        self._all_slots = slots
        self._all_keys = keys
        self._started = time.monotonic()
        self._bar = RichProgress(
            BarColumn(bar_width=None),  # it takes the rest of the line
            TextColumn("{task.description}"),
            TimeRemainingColumn(table_column=Column(no_wrap=True)),
            TextColumn("left"),
            transient=True,  # the command's result takes its place
        )
        # Count each slot as a few keys, which is about its cost, so that empty slots advance the bar too.
        self._task = self._bar.add_task(
            self._description(self._bar.console.width), total=slots * _SLOT_COST + keys
        )
        self._bar.start()

    def keys(self, count: int, size: int = 0) -> None:
        self._keys += count
        self._bytes += size
        self._advance(count)

    def moved(self, slots: Sequence[int], keys: int, source: str, target: str) -> None:
        self._slots += len(slots)
        self._advance(len(slots) * _SLOT_COST)

    def warn(self, text: str) -> None:
        self._printer.warning(text)

    def __enter__(self) -> BarProgress:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._bar is not None:
            self._bar.stop()

    def _advance(self, amount: int) -> None:
        if self._bar is not None and self._task is not None:
            self._bar.update(
                self._task, advance=amount, description=self._description(self._bar.console.width)
            )

    def _description(self, columns: int) -> str:
        """Return the figures, without the last ones if they would crowd out the bar."""
        rate = self._keys / max(time.monotonic() - self._started, 0.001)
        figures = [f"{self._slots}/{self._all_slots} slots"] if self._all_slots else []
        figures += [f"{self._keys}/{self._all_keys} keys{_size(self._bytes)}", f"{rate:.0f} keys/s"]
        text = ", ".join(figures)
        while len(text) > columns - _BAR_COLUMNS - _TIME_COLUMNS and ", " in text:
            text = text.rpartition(", ")[0]
        return text


_BAR_COLUMNS = 20
_TIME_COLUMNS = len("  0:00:00 left")
_SLOT_COST = 4
_REPORT_EVERY_SECONDS = 2.0


def _size(size: int) -> str:
    """Format a byte count as a suffix, unless it is 0.

    Only imports and atomic migrations from a Shoal node report their bytes.
    """
    return f", {size / 1e6:.1f} MB" if size else ""


def progress_for(printer: Printer, verb: str = "Moving", past_verb: str = "Copied") -> ProgressDisplay:
    """Return a bar for a terminal, and plain lines otherwise."""
    if printer.is_terminal and not printer.as_json:
        return BarProgress(printer)
    return PlainProgress(printer, verb, past_verb)
