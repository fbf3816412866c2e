"""Shows the heartbeat thread whether the event loop is inside a file operation, which has no timeout."""

from __future__ import annotations

from threading import get_ident, main_thread


class BlockingIo:
    """A context manager for one file operation. It ignores those of background threads."""

    __slots__ = ("call",)

    def __init__(self) -> None:
        self.call: object | None = None
        """A new object for each operation, so that a series of them differs from one that hangs."""

    def __enter__(self) -> None:
        if get_ident() == main_thread().ident:
            self.call = object()

    def __exit__(self, *exception: object) -> None:
        if get_ident() == main_thread().ident:
            self.call = None


BLOCKING_IO = BlockingIo()
