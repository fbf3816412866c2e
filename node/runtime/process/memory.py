"""The resident size of the process and the machine's physical memory, in bytes.

Linux reports both without a library. Other systems need psutil, which is installed only there. `ru_maxrss` is
no substitute: it never falls.
"""

from __future__ import annotations

import os
import resource
import sys
from functools import cache

_IS_LINUX = sys.platform == "linux"


def resident_bytes() -> int:
    """Return the resident set size. If /proc cannot be read, return its peak instead."""
    if not _IS_LINUX:
        import psutil

        return int(psutil.Process().memory_info().rss)
    try:
        return int(os.pread(_statm(os.getpid()), 256, 0).split()[1]) * resource.getpagesize()
    except OSError:  # /proc is not mounted, or no file descriptor is left
        return peak_resident_bytes()


@cache
def _statm(pid: int) -> int:
    """Return a descriptor of /proc/self/statm. `pid` is the key of the cache, so a fork gets its own.

    The file stays open, because opening takes longer than a section of INFO.
    """
    return os.open("/proc/self/statm", os.O_RDONLY)


def peak_resident_bytes() -> int:
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return peak if sys.platform == "darwin" else peak * 1024  # macOS reports bytes, and Linux kilobytes


def system_memory_bytes() -> int:
    if not _IS_LINUX:
        import psutil

        return int(psutil.virtual_memory().total)
    return os.sysconf("SC_PHYS_PAGES") * resource.getpagesize()
