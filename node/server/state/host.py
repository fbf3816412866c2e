"""The synchronous calls that a server makes to its process and operating system."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple, Protocol


class ProcessFacts(NamedTuple):
    """What does not change while a process runs."""

    process_id: int = 0
    executable: str = ""
    operating_system: str = ""
    python: str = ""
    multiplexing: str = ""
    system_memory_bytes: int = 0


class CpuTimes(NamedTuple):
    """In seconds."""

    system: float = 0.0
    user: float = 0.0
    system_of_children: float = 0.0
    user_of_children: float = 0.0


class Host(Protocol):
    """The runtime's side of a server."""

    is_asleep: bool
    """Whether DEBUG SLEEP has stopped the node."""

    def heap_bytes(self) -> int | None:
        """What the allocators have given out, if they tell. This takes about 0.5 ms per 100 MB."""

    def cpu_seconds(self) -> float:
        """The processor time that this process has used."""

    def facts(self) -> ProcessFacts:
        """The process and its machine."""

    def cpu_times(self) -> CpuTimes:
        """`cpu_seconds` in detail."""

    def resident_bytes(self) -> int:
        """The size of the process."""

    def peak_resident_bytes(self) -> int:
        """Its largest size so far."""

    def release_memory(self) -> None:
        """Return free memory to the operating system, where possible."""

    def sleep(self, seconds: float) -> None:
        """Block the whole process, to simulate a hanging node (DEBUG SLEEP)."""

    def fault(self) -> None:
        """Crash like a bug in C code, to test crash reports (DEBUG SEGFAULT)."""

    def read_file(self, path: str) -> str:
        """Read a text file with `surrogateescape`. Raises OSError."""

    def rewrite_file(self, path: str, change: Callable[[str], str]) -> str:
        """Replace a file's text with `change(text)`, atomically and durably.

        Returns the new text or raises OSError.
        """

    def random_bytes(self, size: int) -> bytes:
        """Cryptographically secure random bytes. Raises OSError if there is no source."""


class NoHost:
    """The host in simulations and tests, which has no process and no disk."""

    is_asleep = False

    def heap_bytes(self) -> int | None:
        return None

    def cpu_seconds(self) -> float:
        return 0.0

    def facts(self) -> ProcessFacts:
        return ProcessFacts()

    def cpu_times(self) -> CpuTimes:
        return CpuTimes()

    def resident_bytes(self) -> int:
        return 0

    def peak_resident_bytes(self) -> int:
        return 0

    def release_memory(self) -> None:
        return

    def sleep(self, seconds: float) -> None:
        return

    def fault(self) -> None:
        return

    def read_file(self, path: str) -> str:
        raise OSError(2, "No such file or directory")

    def rewrite_file(self, path: str, change: Callable[[str], str]) -> str:
        raise OSError(30, "Read-only file system")

    def random_bytes(self, size: int) -> bytes:
        raise OSError(38, "Function not implemented")
