"""Finds the application's line whose command has lost its reply.

A client closes the broken connection while that call is still on the stack, also under asyncio and beside
other threads. So a profile function waits for the first such `close` after the fault.
"""

from __future__ import annotations

import linecache
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from traceback import walk_stack
from types import FrameType

_SOCKETS = frozenset({"socket", "asyncio.streams", "gevent._socket3"})
_CLIENTS = frozenset({"redis", "valkey", "coredis", "aioredis"})
_NOT_THE_APPLICATION = sys.stdlib_module_names | _CLIENTS | {"shoal", "anyio", "trio", "gevent"}


@contextmanager
def finding_call_site(has_fired: Callable[[], bool], root: Path, lines: list[str]) -> Iterator[None]:
    """Fill `lines`, unless a profiler runs. This makes the test slower."""
    is_over = False

    def watch(frame: FrameType, event: str, argument: object) -> None:
        nonlocal is_over
        is_close = event == "call" and frame.f_code.co_name == "close"
        if is_close and not is_over and frame.f_globals.get("__name__") in _SOCKETS and has_fired():
            callers = {each.f_code.co_name for each, _ in walk_stack(frame) if _package_of(each) in _CLIENTS}
            is_over = "disconnect" in callers and "__del__" not in callers  # a failed connect closes too
            lines.extend(_describe(frame, root) if is_over else ())

    if sys.getprofile() or threading.getprofile():
        yield
        return
    threading.setprofile(watch)
    sys.setprofile(watch)
    try:
        yield
    finally:
        sys.setprofile(None)
        threading.setprofile(None)
        is_over = True  # a thread that outlives the test keeps its profile function


def _package_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]


def _describe(innermost: FrameType, root: Path) -> list[str]:
    """The project's line, and that of an installed library if it has called the client."""
    lines: list[str] = []
    for frame, number in walk_stack(innermost):
        name, package = frame.f_code.co_filename, _package_of(frame)
        if package.startswith(("_pytest", "pytest_")):
            break
        if package in _NOT_THE_APPLICATION or name.startswith("<"):
            continue
        _, is_installed, short = name.removeprefix(f"{root}/").rpartition("-packages/")
        if not (is_installed and lines):
            lines.insert(0, f"{short}:{number}: {linecache.getline(name, number).strip()}")
        if not is_installed:
            break
    return lines
