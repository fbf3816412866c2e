"""The size of this process and of its machine's memory, in bytes.

Linux shows both without a library. Other systems need psutil, which is installed only there. Their
`ru_maxrss` is no substitute: it never falls, so eviction would delete every key and still find no room.
"""

from __future__ import annotations

import os
import resource
import sys
from pathlib import Path

_IS_LINUX = sys.platform == "linux"
_STATM = Path("/proc/self/statm")


def resident_bytes() -> int:
    """The memory that this process holds now."""
    if not _IS_LINUX:
        import psutil

        return int(psutil.Process().memory_info().rss)
    try:
        return int(_STATM.read_text().split()[1]) * resource.getpagesize()
    except OSError:  # /proc is not mounted, or no file descriptor is left
        return peak_resident_bytes()


def peak_resident_bytes() -> int:
    """The most that it has ever held."""
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return peak if sys.platform == "darwin" else peak * 1024


def system_memory_bytes() -> int:
    """The physical memory of the machine."""
    if not _IS_LINUX:
        import psutil

        return int(psutil.virtual_memory().total)
    return os.sysconf("SC_PHYS_PAGES") * resource.getpagesize()
