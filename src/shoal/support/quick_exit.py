"""Ends a program without unloading its modules.

At its exit, Python frees every object, one by one. That takes longer the more data a node has. In a forked
process it also copies most of the parent's memory, which costs as much as the whole start.
"""

from __future__ import annotations

import atexit
import os
import sys

TYPE_CHECKING = False  # importing `typing` would delay the programs' signal handlers
if TYPE_CHECKING:
    from typing import NoReturn

_FLUSH_FAILED = 120
"""Python's own exit status for that."""


def quick_exit(status: int) -> NoReturn:
    """Exit without finalizing the objects that still exist. The caller must have closed its files.

    As with `sys.exit`, the stack unwinds, threads are joined, exit handlers run and output is flushed.
    Call this only where nothing catches SystemExit: `status` is final.
    """

    def leave() -> None:
        atexit.unregister(leave)
        atexit._run_exitfuncs()  # the handlers that Python would run after this one
        os._exit(status if _flush_output() else _FLUSH_FAILED)

    atexit.register(leave)
    sys.exit(status)


def _flush_output() -> bool:
    """Flush the standard streams, and return whether that has succeeded."""
    has_succeeded = True
    for stream in (sys.stdout, sys.stderr):
        try:
            if stream is not None and not stream.closed:
                stream.flush()
        except OSError:
            has_succeeded = False
    return has_succeeded
