"""Measures the heap memory in use, for MEMORY MALLOC-STATS and for tests of the memory count.

CPython allocates objects of up to 512 bytes from its own pools and larger ones from the C library, and both
report their usage. CPython's report is text and scans all pools, which takes about 0.5 ms per 100 MB.
"""

from __future__ import annotations

import ctypes
from collections.abc import Callable

_IN_USE = b"# bytes in allocated blocks"


class _MallocInfo(ctypes.Structure):
    """The C library's `struct mallinfo2`."""

    _fields_ = [
        (name, ctypes.c_size_t)
        for name in (
            "arena",
            "ordblks",
            "smblks",
            "hblks",
            "hblkhd",
            "usmblks",
            "fsmblks",
            "uordblks",
            "fordblks",
            "keepcost",
        )
    ]


def heap_meter() -> Callable[[], int] | None:
    """Return a function that measures the bytes in use, or None if this platform has no way to."""
    libc = ctypes.CDLL(None)
    try:
        report = ctypes.pythonapi["_PyObject_DebugMallocStats"]
        open_stream = libc.open_memstream
        close = libc.fclose
        free = libc.free
        mallinfo = libc.mallinfo2
    except AttributeError:
        return None
    open_stream.restype = ctypes.c_void_p
    mallinfo.restype = _MallocInfo
    for function in (report, close, free):
        function.argtypes = [ctypes.c_void_p]

    def measure() -> int:
        """Return the bytes in use: in CPython's pools, in the C library's heap, and in its own mappings."""
        text = ctypes.c_void_p()
        size = ctypes.c_size_t()
        stream = open_stream(ctypes.byref(text), ctypes.byref(size))
        report(stream)
        close(stream)
        small = _read(ctypes.string_at(text, size.value) if text.value else b"")
        free(text)
        large = mallinfo()
        return small + int(large.uordblks) + int(large.hblkhd)

    return measure if measure() else None


def _read(report: bytes) -> int:
    """Parse the line `# bytes in allocated blocks = 3,655,376` of CPython's report."""
    _, found, rest = report.partition(_IN_USE)
    digits = rest.split(b"\n", 1)[0].partition(b"=")[2].replace(b",", b"").strip()
    return int(digits) if found and digits.isdigit() else 0
