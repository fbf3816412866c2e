"""Keeps the bytecode of many modules in one file.

A node imports about 600 modules. They load faster from one file: Python need not search for each of them
and open it, and it decodes each name once instead of once per module.

The file follows the rules of `.pyc` files, and is stored with them. An entry is valid while its source has
the same size and modification time. If the file cannot be read or written, modules are imported as usual.
"""

from __future__ import annotations

import marshal
import mmap
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import MAGIC_NUMBER, cache_from_source
from types import CodeType

Entry = tuple[str, tuple[int, int] | None, str | None, list[str] | None, CodeType | None]
"""A module's source file, that file's `_stamp`, its `.pyc` file, its `__path__` and its code."""
Entries = dict[tuple[str, ...], Entry]
"""A key is a module's name, followed by its package's directories."""


@contextmanager
def cached_imports(source: str) -> Iterator[None]:
    """Use and update a cache for the imports in this block. It is named after the file `source`."""
    path = cache_from_source(source).removesuffix(".pyc") + ".imports"
    finder = _Finder(_read(path))
    sys.meta_path.insert(sys.meta_path.index(PathFinder), finder)
    try:
        yield
    finally:
        sys.meta_path.remove(finder)
    if finder.has_changed and not sys.dont_write_bytecode:
        _write(path, finder.entries)


class _Finder:
    def __init__(self, entries: Entries) -> None:
        self.entries = entries
        self.has_changed = False

    def find_spec(self, name: str, path: Sequence[str] | None, target: object = None) -> ModuleSpec | None:
        key = (name, *(path or ()))
        entry = self.entries.get(key)
        if entry is not None and not _is_valid(entry):
            entry = None
        # With several directories, such as those of `sys.path`, a new file can hide the cached one.
        if entry is None or path is None or len(path) > 1:
            spec = PathFinder.find_spec(name, path)
            if spec is None or type(loader := spec.loader) is not SourceFileLoader:
                return spec
            if entry is None or entry[0] != loader.path:
                locations = spec.submodule_search_locations
                entry = loader.path, _stamp(loader.path), spec.cached, locations, loader.get_code(name)
                self.entries[key], self.has_changed = entry, True
        source, _, pyc, locations, code = entry
        spec = ModuleSpec(name, _Loader(name, source, code), origin=source)
        spec.has_location, spec.cached = True, pyc
        spec.submodule_search_locations = locations and locations.copy()
        return spec


class _Loader(SourceFileLoader):
    def __init__(self, name: str, source: str, code: CodeType | None) -> None:
        super().__init__(name, source)
        self._code = code

    def get_code(self, fullname: str) -> CodeType | None:
        code, self._code = self._code, None  # the module keeps its loader, but needs the code only once
        return code or super().get_code(fullname)


def _stamp(source: str) -> tuple[int, int] | None:
    try:
        status = os.stat(source)
    except OSError:
        return None
    return status.st_size, int(status.st_mtime)  # container images drop fractions of a second


def _is_valid(entry: Entry) -> bool:
    return _stamp(entry[0]) == entry[1]


def _read(path: str) -> Entries:
    entries: Entries = {}
    with (
        suppress(OSError, EOFError, TypeError, ValueError),
        open(path, "rb") as file,
        mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data,
    ):
        if data[-len(MAGIC_NUMBER) :] == MAGIC_NUMBER:  # complete, and from this version of Python
            entries = marshal.loads(data)
    return entries


def _write(path: str, entries: Entries) -> None:
    temporary = f"{path}.{os.urandom(8).hex()}"
    with suppress(OSError), open(temporary, "xb", opener=partial(os.open, mode=0o644)) as file:
        try:
            marshal.dump({key: entry for key, entry in entries.items() if _is_valid(entry)}, file)
            file.write(MAGIC_NUMBER)
            file.flush()
            os.replace(temporary, path)
        except BaseException:
            os.unlink(temporary)
            raise
