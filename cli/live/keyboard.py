"""Reads single keys from the terminal."""

from __future__ import annotations

import codecs
import os
import re
import sys
import termios
import tty
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import trio

_KEY = re.compile(r"\x1b[\[O][0-9;]*[@-~]|.", re.DOTALL)
_ARROWS = {"A": "up", "B": "down", "C": "right", "D": "left"}
_NAMES = {"\x1b": "escape", "\r": "enter", "\n": "enter", "\x7f": "backspace", "\b": "backspace"} | {
    f"\x1b{mode}{letter}": name for mode in "[O" for letter, name in _ARROWS.items()
}


class Keyboard:
    def __init__(self) -> None:
        self._descriptor = sys.stdin.fileno()
        self._settings = termios.tcgetattr(self._descriptor)
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")

    def capture(self) -> None:
        tty.setcbreak(self._descriptor)

    def restore(self) -> None:
        with suppress(termios.error):  # the terminal may be gone
            termios.tcsetattr(self._descriptor, termios.TCSANOW, self._settings)

    async def read(self) -> list[str] | None:
        """Wait for keys, each a character or a name such as "up". Returns None at the end of the input."""
        await trio.lowlevel.wait_readable(self._descriptor)
        data = os.read(self._descriptor, 4096)
        return [_NAMES.get(key, key) for key in _KEY.findall(self._decoder.decode(data))] if data else None


@contextmanager
def unbuffered_keyboard() -> Iterator[Keyboard]:
    keyboard = Keyboard()
    keyboard.capture()
    try:
        yield keyboard
    finally:
        keyboard.restore()
