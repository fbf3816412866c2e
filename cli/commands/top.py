"""`shoal top`: the live view in a terminal, or one report of what is large."""

from __future__ import annotations

import signal
import sys
from dataclasses import asdict
from functools import partial
from math import inf

import trio
from rich.console import Console
from rich.live import Live

from shoal.cli.commands.watching import watching
from shoal.cli.console.output import Printer
from shoal.cli.live.monitor import Monitor
from shoal.cli.live.screen import Screen
from shoal.cli.live.selection import Selection
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.observe.traffic import ROUNDS_PER_SWEEP
from shoal.cli.sizes.display import print_sizes
from shoal.cli.sizes.survey import SAMPLE_SECONDS, survey_sizes
from shoal.cli.tasks import first_of

_REPORT_WIDTH = 120


async def run_sizes(seed: Address, credentials: Credentials, printer: Printer, *, exact: bool) -> None:
    """Print what takes the memory. Fails if a primary cannot be measured."""
    sizes = await survey_sizes(seed, credentials, seconds=inf if exact else SAMPLE_SECONDS)
    print_sizes(sizes, printer)
    printer.document(asdict(sizes))


async def run_top(seed: Address, credentials: Credentials, printer: Printer) -> None:
    """Show the live view. Without a terminal, and on Windows, print it once."""
    async with watching(seed, credentials, with_traffic=True) as observer:
        monitor = Monitor(observer)
        console = Console(file=printer.out)
        is_interactive = printer.is_terminal and sys.stdin.isatty() and sys.platform != "win32"
        if is_interactive and not (printer.as_json or console.is_dumb_terminal):
            await _interact(monitor, console)
        else:
            await _report(monitor, printer)


async def _report(monitor: Monitor, printer: Printer) -> None:
    for _ in range(ROUNDS_PER_SWEEP):
        await monitor.update(inf)
    console = Console(width=_REPORT_WIDTH)
    for line in console.render_lines(Screen(monitor.overview, Selection(), _REPORT_WIDTH).report()):
        printer.line("".join(segment.text for segment in line).rstrip())
    printer.document(asdict(monitor.overview))


async def _interact(monitor: Monitor, console: Console) -> None:
    from shoal.cli.live.keyboard import Keyboard, unbuffered_keyboard  # Windows has no termios

    selection = Selection()
    live = Live(console=console, screen=True, auto_refresh=False)

    def draw() -> None:
        live.update(Screen(monitor.overview, selection, console.width).frame(console.height), refresh=True)

    async def follow_cluster() -> None:
        while True:
            draw()
            await monitor.update()

    async def follow_keys(keyboard: Keyboard) -> None:
        while not selection.has_quit and (keys := await keyboard.read()) is not None:
            for key in keys:
                selection.press(key, monitor.overview)
            draw()

    async def follow_signals(keyboard: Keyboard) -> None:
        with trio.open_signal_receiver(signal.SIGWINCH, signal.SIGTSTP, signal.SIGTERM) as signals:
            async for number in signals:
                if number == signal.SIGTERM:
                    return
                if number == signal.SIGTSTP:
                    live.stop()
                    keyboard.restore()
                    signal.raise_signal(signal.SIGSTOP)
                    keyboard.capture()
                    live.start()
                draw()

    with unbuffered_keyboard() as keyboard, live:
        await first_of(follow_cluster, partial(follow_keys, keyboard), partial(follow_signals, keyboard))
