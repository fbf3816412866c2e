"""What EVAL and FCALL run."""

from __future__ import annotations

from typing import TYPE_CHECKING

from shoal.support.lazy_dataclasses import dataclass

if TYPE_CHECKING:
    from shoal.node.scripting.interpreter import Interpreter, Script


@dataclass(frozen=True, slots=True)
class Runnable:
    """A cached script or a library function."""

    name: bytes
    flags: int
    """A combination of `ScriptFlag` bits."""
    compiled: Script
    interpreter: Interpreter
    is_function: bool
    is_bounded: bool
    """Whether it is known to end quickly, so that it never needs to be suspended."""
