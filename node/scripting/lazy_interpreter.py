"""A Lua state that exists only between its first use and the next flush."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from shoal.node.scripting.interpreter import Interpreter


class LazyInterpreter:
    """A server has two of these: one for scripts and one for functions."""

    def __init__(self, create: Callable[[], Interpreter]) -> None:
        self._create = create
        self._interpreter: Interpreter | None = None

    def get(self) -> Interpreter:
        """Return the interpreter, creating it if there is none. Raises CommandError if Lua is missing."""
        if self._interpreter is None:
            self._interpreter = self._create()
        return self._interpreter

    @property
    def memory_bytes(self) -> int:
        return self._interpreter.memory_bytes if self._interpreter is not None else 0

    def discard(self) -> None:
        """Close the interpreter. No script may be running."""
        if self._interpreter is not None:
            self._interpreter.close()
            self._interpreter = None
