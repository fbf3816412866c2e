"""What a run needs from real processes, or from the simulator."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Protocol

Command = Sequence[str | int]
OnReplies = Callable[[list[Any]], None]


class Connection(Protocol):
    def exchange(self, commands: Sequence[Command], then: OnReplies, timeout_ms: int) -> None:
        """Send commands and call `then` with their replies. If some are missing, the connection has ended."""


class Host(Protocol):
    """The address and the folder of one node, with at most one process."""

    @property
    def address(self) -> tuple[str, int]: ...

    @property
    def is_alive(self) -> bool: ...

    def start(self) -> None: ...

    def terminate(self) -> None: ...

    def kill(self) -> None: ...

    def connect(self) -> Connection: ...

    def fail_disk(self) -> None: ...

    def heal_disk(self) -> None: ...

    def copy_folder(self) -> Any: ...

    def replace_folder(self, copy: Any) -> None: ...


class Testbed(Protocol):
    @property
    def now_ms(self) -> int: ...

    def add_host(self, name: str, directives: dict[str, str]) -> Host: ...

    def run_until(self, end_ms: int) -> None:
        """Let time pass, and deliver replies."""

    def log(self, text: str) -> None:
        """Add a line to the nodes' common log."""
