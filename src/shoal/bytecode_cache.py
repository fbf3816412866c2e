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
from types import CodeType, ModuleType

from shoal import __version__
from shoal.generated_code import GeneratedCode, Snippets

Entry = tuple[str, tuple[int, int] | None, str | None, list[str] | None, CodeType | None]
"""A module's source file, that file's `_stamp`, its `.pyc` file, its `__path__` and its code."""
Entries = dict[tuple[str, ...], Entry]
"""A key is a module's name, followed by its package's directories."""

_TRAILER = MAGIC_NUMBER + __version__.encode()
"""An upgrade replaces the `.pyc` files but leaves this one, and some installers give all files one date."""


@contextmanager
def cached_imports(source: str) -> Iterator[None]:
    """Use and update a cache for the imports in this block. It is named after the file `source`."""
    path = cache_from_source(source).removesuffix(".pyc") + ".imports"
    entries, snippets = _read(path)
    generated = GeneratedCode(snippets)
    finder = _Finder(entries, generated)
    sys.meta_path.insert(sys.meta_path.index(PathFinder), finder)
    try:
        yield
    finally:
        sys.meta_path.remove(finder)
        snippets = generated.used
        generated.detach_all()
    # New snippets are no reason to write: a library may generate different text in each process.
    if finder.has_changed and not sys.dont_write_bytecode:
        _write(path, entries, snippets)


class _Finder:
    def __init__(self, entries: Entries, generated: GeneratedCode) -> None:
        self._generated = generated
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
        spec = ModuleSpec(name, _Loader(name, source, code, self._generated), origin=source)
        spec.has_location, spec.cached = True, pyc
        spec.submodule_search_locations = locations and locations.copy()
        return spec


class _Loader(SourceFileLoader):
    def __init__(self, name: str, source: str, code: CodeType | None, generated: GeneratedCode) -> None:
        super().__init__(name, source)
        self._code, self._generated = code, generated

    def exec_module(self, module: ModuleType) -> None:
        self._generated.attach(module)
        super().exec_module(module)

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


def _read(path: str) -> tuple[Entries, Snippets]:
    entries: Entries = {}
    snippets: Snippets = {}
    with (
        suppress(OSError, EOFError, TypeError, ValueError),
        open(path, "rb") as file,
        mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data,
    ):
        if data[-len(_TRAILER) :] == _TRAILER:  # complete, and from these versions of Python and Shoal
            entries, snippets = marshal.loads(data)
    return entries, snippets


def _write(path: str, entries: Entries, snippets: Snippets) -> None:
    temporary = f"{path}.{os.urandom(8).hex()}"
    with suppress(OSError), open(temporary, "xb", opener=partial(os.open, mode=0o644)) as file:
        try:
            marshal.dump(({key: entry for key, entry in entries.items() if _is_valid(entry)}, snippets), file)
            file.write(_TRAILER)
            file.flush()
            os.replace(temporary, path)
        except BaseException:
            os.unlink(temporary)
            raise
