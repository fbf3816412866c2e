"""The real `Host`: the server's access to the process, the machine and its configuration files."""

from __future__ import annotations

import gc
import os
import resource
import secrets
import sys
import time
from collections.abc import Callable
from pathlib import Path

from shoal.node.runtime.disk.disk import Disk
from shoal.node.runtime.network.without_epoll import HAS_EPOLL
from shoal.node.runtime.process.crash_report import CrashReport
from shoal.node.runtime.process.heap import heap_meter
from shoal.node.runtime.process.memory import peak_resident_bytes, resident_bytes, system_memory_bytes
from shoal.node.runtime.process.trimming import trim_heap
from shoal.node.runtime.process.working_directory import located
from shoal.node.server.state.host import CpuTimes, ProcessFacts
from shoal.support.text_files import read_text


class RealHost:
    def __init__(self, crash_report: CrashReport) -> None:
        self.is_asleep = False
        """Whether the node simulates a hang, for DEBUG SLEEP or the owner of an embedded node."""
        self._crash_report = crash_report
        system = os.uname()  # the module `platform` is slow to import
        self._facts = ProcessFacts(
            process_id=os.getpid(),
            executable=sys.executable,
            operating_system=f"{system.sysname} {system.release} {system.machine}",
            python=sys.version.split()[0],
            multiplexing="epoll" if HAS_EPOLL else "kqueue",
            system_memory_bytes=system_memory_bytes(),
        )
        self._disk = Disk()

    def heap_bytes(self) -> int | None:
        """Return the size of the heap in use, or None if this system cannot measure it."""
        measure = heap_meter()
        return None if measure is None else measure()

    def cpu_seconds(self) -> float:
        return time.process_time()

    def facts(self) -> ProcessFacts:
        return self._facts

    def cpu_times(self) -> CpuTimes:
        own = resource.getrusage(resource.RUSAGE_SELF)
        children = resource.getrusage(resource.RUSAGE_CHILDREN)
        return CpuTimes(own.ru_stime, own.ru_utime, children.ru_stime, children.ru_utime)

    def resident_bytes(self) -> int:
        return resident_bytes()

    def peak_resident_bytes(self) -> int:
        return peak_resident_bytes()

    def release_memory(self) -> None:
        """Collect garbage and ask the C library to return its free pages."""
        gc.collect()
        trim_heap()

    def sleep(self, seconds: float) -> None:
        """Block the event loop for DEBUG SLEEP. No heartbeats are sent meanwhile, so peers see a hang."""
        self.is_asleep = True
        time.sleep(seconds)
        self.is_asleep = False

    def fault(self) -> None:
        """Crash the process, for DEBUG SEGFAULT."""
        self._crash_report.fault()

    def read_file(self, path: str) -> str:
        return read_text(located(Path(path)))

    def random_bytes(self, size: int) -> bytes:
        return secrets.token_bytes(size)

    def rewrite_file(self, path: str, change: Callable[[str], str]) -> str:
        """Pass the file's text through `change`, write the result back and return it.

        The file is replaced atomically and durably, and keeps its permissions. A missing file counts as
        empty.
        """
        target = located(Path(path))
        text = change(read_text(target) if target.exists() else "")
        temporary = target.with_name(f"{target.name}.{os.getpid()}.tmp")

        def copy_permissions(fd: int) -> None:
            if target.exists():
                os.fchmod(fd, target.stat().st_mode & 0o777)  # the file may contain passwords

        data = text.encode("utf-8", "surrogateescape")
        self._disk.replace(target, [data], temporary=temporary, mode=0o666, prepare=copy_permissions)
        return text
