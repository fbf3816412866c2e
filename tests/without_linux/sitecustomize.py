"""Hides from Shoal what macOS lacks, in every Python that has this folder on its path.

    PYTHONPATH=$PWD/tests/without_linux pytest tests/processes

Only Shoal's own imports change, because trio and the standard library must still run on Linux. The tests
see the platform darwin too, so those that need Linux are skipped.

macOS always has `ps`, which Shoal uses instead of /proc. Where that is missing, bin/ps stands in.
"""

import builtins
import ctypes
import os
import shutil
import sys
from pathlib import Path
from types import ModuleType

HIDDEN = {
    "select": ("epoll", "EPOLL"),
    "socket": ("TCP_KEEPIDLE", "TCP_USER_TIMEOUT"),
    "os": ("fdatasync", "sched_", "SCHED_", "pidfd_open", "pipe2", "posix_f"),
}
"""By module, how the missing names begin."""
ONLY_IN_GLIBC = ("mallinfo2", "malloc_trim")

real_import, real_lookup = builtins.__import__, ctypes.CDLL.__getitem__


class View(ModuleType):
    """A module in which some names are missing or have other values."""

    def __init__(self, module, **changed):
        vars(self).update(__name__=module.__name__, _module=module, **changed)

    def __getattr__(self, name):
        if name.startswith(HIDDEN.get(self.__name__, ())):
            raise AttributeError(f"module {self.__name__!r} has no attribute {name!r} on macOS")
        return getattr(self._module, name)

    def __setattr__(self, name, value):
        setattr(self._module, name, value)


def without_proc(method):
    """Wrap a method of `Path`. The tests themselves may still read /proc."""

    def wrapper(path, *arguments, **options):
        if str(path).startswith("/proc/") and sys._getframe(1).f_globals["__name__"].startswith("shoal"):
            path = Path(f"/missing{path}")
        return method(path, *arguments, **options)

    return wrapper


def import_for_shoal(name, globals=None, locals=None, fromlist=(), level=0):
    module = real_import(name, globals, locals, fromlist, level)
    package = (globals or {}).get("__name__", "").partition(".")[0]
    if module is sys and package in ("shoal", "tests"):
        return View(sys, platform="darwin")
    return View(module) if name in HIDDEN and package == "shoal" else module


def look_up_symbol(library, name):
    if name in ONLY_IN_GLIBC:
        raise AttributeError(name)
    return real_lookup(library, name)


if not shutil.which("ps"):
    os.environ["PATH"] = os.pathsep.join([*os.get_exec_path(), str(Path(__file__).with_name("bin"))])
builtins.__import__, ctypes.CDLL.__getitem__ = import_for_shoal, look_up_symbol
for method in (Path.exists, Path.read_bytes, Path.read_text, Path.write_text):
    setattr(Path, method.__name__, without_proc(method))
