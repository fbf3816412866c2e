"""Progress of a slot migration or an import: a live bar on a terminal, otherwise plain lines."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass
from types import TracebackType
from typing import TYPE_CHECKING, Protocol

from shoal.cli.console.output import Printer
from shoal.cli.console.wording import count, size
from shoal.cli.topology.move_progress import Progress, extrapolate
from shoal.cluster.slots import slot_ranges

if TYPE_CHECKING:
    from rich.progress import Progress as RichProgress
    from rich.progress import TaskID


@dataclass(slots=True)
class Tally:
    """What there is to do, and what is done. Only a move of slots knows their memory."""

    all_slots: int = 0
    all_keys: int = 0
    all_memory: int = 0
    slots: int = 0
    keys: int = 0
    memory: int = 0
    sent_bytes: int = 0

    def add(self, keys: int, sent_bytes: int, memory: int) -> None:
        self.keys += keys
        self.sent_bytes += sent_bytes
        self.memory += memory

    def progress(self, seconds: float) -> Progress:
        """Estimate the rest in bytes. The part so far shows how much smaller the data is in transit."""
        done, total = (self.memory, self.all_memory) if self.all_memory else (self.keys, self.all_keys)
        total_bytes = self.sent_bytes * total // done if done > 0 else self.all_memory
        return extrapolate(self.sent_bytes, total_bytes, seconds)


class ProgressDisplay(Protocol):
    """Receives progress reports. Leaving the context manager ends the display."""

    tally: Tally

    def begin(self, slots: int, keys: int, memory: int = 0) -> None: ...
    def keys(self, count: int, sent_bytes: int = 0, memory: int = 0) -> None: ...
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
        self._printed_bytes = 0
        self.tally = Tally()

    def begin(self, slots: int, keys: int, memory: int = 0) -> None:
        self.tally.all_slots += slots
        self.tally.all_keys += keys
        self.tally.all_memory += memory
        with_slots = f"{count(slots, 'slot')} with " if slots else ""
        self._printer.line(f"{self._verb} {with_slots}about {count(keys, 'key')}.")

    def keys(self, count: int, sent_bytes: int = 0, memory: int = 0) -> None:
        tally = self.tally
        tally.add(count, sent_bytes, memory)
        now = time.monotonic()
        if now - self._printed >= _REPORT_EVERY_SECONDS and tally.sent_bytes > self._printed_bytes:
            self._printed = now
            self._printed_bytes = tally.sent_bytes
            progress = tally.progress(now - self._started)
            self._printer.line(f"{self._past_verb} {tally.keys}/{tally.all_keys} keys, {progress}")

    def moved(self, slots: Sequence[int], keys: int, source: str, target: str) -> None:
        self.tally.slots += len(slots)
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
    """Shows slots, bytes, keys, speed and remaining time, as far as they fit on one line."""

    def __init__(self, printer: Printer) -> None:
        self._printer = printer
        self._bar: RichProgress | None = None
        self._task: TaskID | None = None
        self._started = 0.0
        self.tally = Tally()

    def begin(self, slots: int, keys: int, memory: int = 0) -> None:
        from rich.progress import BarColumn, TextColumn, TimeRemainingColumn
        from rich.progress import Progress as RichProgress
        from rich.table import Column

        self.tally.all_slots = slots
        self.tally.all_keys = keys
        self.tally.all_memory = memory
        self._started = time.monotonic()
        self._bar = RichProgress(
            BarColumn(bar_width=None),  # it takes the rest of the line
            TextColumn("{task.description}"),
            TimeRemainingColumn(table_column=Column(no_wrap=True)),
            TextColumn("left"),
            transient=True,  # the command's result takes its place
        )
        self._task = self._bar.add_task(
            self._description(self._bar.console.width), total=self._work(slots, keys, memory)
        )
        self._bar.start()

    def keys(self, count: int, sent_bytes: int = 0, memory: int = 0) -> None:
        self.tally.add(count, sent_bytes, memory)
        self._advance(self._work(0, count, memory))

    def moved(self, slots: Sequence[int], keys: int, source: str, target: str) -> None:
        self.tally.slots += len(slots)
        self._advance(self._work(len(slots), 0, 0))

    def warn(self, text: str) -> None:
        self._printer.warning(text)

    def __enter__(self) -> BarProgress:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._bar is not None:
            self._bar.stop()

    def _work(self, slots: int, keys: int, memory: int) -> int:
        """Measure work in bytes if they are known, or else in keys. Empty slots advance the bar too."""
        return slots * _SLOT_BYTES + memory if self.tally.all_memory else slots * _SLOT_KEYS + keys

    def _advance(self, amount: int) -> None:
        if self._bar is not None and self._task is not None:
            self._bar.update(
                self._task, advance=amount, description=self._description(self._bar.console.width)
            )

    def _description(self, columns: int) -> str:
        """Return the figures, without the last ones if they would crowd out the bar."""
        tally = self.tally
        seconds = max(time.monotonic() - self._started, 0.001)
        figures = [f"{tally.slots}/{tally.all_slots} slots"] if tally.all_slots else []
        keys = f"{tally.keys}/{tally.all_keys} keys"
        if tally.all_memory:
            figures += [f"{size(tally.sent_bytes)} of {size(tally.progress(seconds).total_bytes)}"]
            figures += [f"{size(tally.sent_bytes / seconds)}/s", keys]
        else:
            figures += [keys, size(tally.sent_bytes)] if tally.sent_bytes else [keys]
        figures.append(f"{tally.keys / seconds:.0f} keys/s")
        text = ", ".join(figures)
        while len(text) > columns - _BAR_COLUMNS - _TIME_COLUMNS and ", " in text:
            text = text.rpartition(", ")[0]
        return text


_BAR_COLUMNS = 20
_TIME_COLUMNS = len("  0:00:00 left")
_SLOT_KEYS = 4
_SLOT_BYTES = 100
_REPORT_EVERY_SECONDS = 2.0


def progress_for(printer: Printer, verb: str = "Moving", past_verb: str = "Copied") -> ProgressDisplay:
    """Return a bar for a terminal, and plain lines otherwise."""
    if printer.is_terminal and not printer.as_json:
        return BarProgress(printer)
    return PlainProgress(printer, verb, past_verb)
