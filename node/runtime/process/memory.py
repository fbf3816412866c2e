"""The resident size of the process and the machine's physical memory, in bytes.

Linux reports both without a library. Other systems need psutil, which is installed only there. `ru_maxrss` is
no substitute: it never falls.
"""

from __future__ import annotations

import os
import resource
import sys
from pathlib import Path

_IS_LINUX = sys.platform == "linux"
_STATM = Path("/proc/self/statm")


def resident_bytes() -> int:
    if not _IS_LINUX:
        import psutil

        return int(psutil.Process().memory_info().rss)
    try:
        return int(_STATM.read_bytes().split()[1]) * resource.getpagesize()
    except OSError:  # /proc is not mounted, or no file descriptor is left
        return peak_resident_bytes()


def peak_resident_bytes() -> int:
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return peak if sys.platform == "darwin" else peak * 1024


def system_memory_bytes() -> int:
    if not _IS_LINUX:
        import psutil

        return int(psutil.virtual_memory().total)
    return os.sysconf("SC_PHYS_PAGES") * resource.getpagesize()
