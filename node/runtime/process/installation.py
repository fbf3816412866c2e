"""Lets a running node import the code that it started with, whatever happens to its installation.

How it arises: a node imports JSON, search, numpy and more on first use, which may be weeks after its start.
By then its environment may have been renamed, deleted or upgraded.
What goes wrong without the rule: the import fails, or puts a module of the new version among the old ones.
Importing everything at the start would cost every node half again its time and memory.
The rule: at its start, a node *holds* every module that it may import later: it maps the file into memory
(`held_file.py`). A module that is still in place is imported from there, and any other from the held file. If
that fails, so does the import.
Why it works: pip, git and `rm` replace or remove a file's name. The file lives on while it is mapped.

The system loads a compiled module only from a path. So that is copied to a temporary folder for a moment,
with the libraries that its wheel has bundled.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Sequence
from contextlib import suppress
from importlib.machinery import (
    EXTENSION_SUFFIXES,
    ExtensionFileLoader,
    ModuleSpec,
    PathFinder,
    SourceFileLoader,
)
from importlib.util import find_spec, spec_from_file_location
from tempfile import TemporaryDirectory
from types import CodeType, ModuleType

from shoal.node.runtime.process.held_file import HeldFile, identity

IMPORTED_LATE = (
    *("h11", "lupa", "numpy", "psutil", "re2", "setproctitle"),
    *("Stemmer", "snowballstemmer"),
    *("msgspec", "typing_extensions"),
    *("usearch", "numkong", "simsimd", "tqdm"),
    *("doublemetaphone", "rjieba", "shapely", "spherely"),
)
"""The packages that a node imports on first use, and those that they import. Some may not be installed."""
NEVER_IMPORTED = frozenset(
    {"shoal.cli", "shoal.type_kit", "numpy.distutils", "numpy.f2py", "numpy.testing"}
    | {"numpy._pyinstaller", "trio._tools", "trio.testing"}
)
_WITHOUT_MODULES = ("__pycache__", "tests", "_tests")
_SUFFIXES = frozenset({".py", *EXTENSION_SUFFIXES})


class Installation:
    """The held modules, and the import system's finder for them."""

    def __init__(self) -> None:
        self._modules: dict[str, HeldFile] = {}
        self._libraries: dict[str, list[HeldFile]] = {}
        """By top-level package: what its compiled modules link to."""
        self._versions: dict[str, tuple[str, object]] = {}
        """By top-level package: its first file and that file's identity."""

    def hold(self, packages: Iterable[str]) -> None:
        """Hold the modules of these top-level packages that are not imported yet."""
        for name in set(packages) - self._libraries.keys():
            self._libraries[name] = []
            if (spec := _top_level_spec(name)) is None:
                continue
            if spec.has_location and spec.origin:
                self._versions[name] = spec.origin, identity(spec.origin)
                self._hold_module(name, spec.origin)
                if spec.submodule_search_locations is None:  # a single file
                    self._libraries[name] += _bundled_libraries(f"{os.path.dirname(spec.origin)}/{name}")
            for folder in spec.submodule_search_locations or ():
                self._hold_package(name, folder)
                self._libraries[name] += _bundled_libraries(folder)

    def _hold_package(self, package: str, folder: str) -> None:
        """Hold the modules in a package's folder and its subpackages, except those that no node imports."""
        with suppress(OSError):
            for file in os.listdir(folder):
                stem, dot, suffix = file.partition(".")
                name = package if stem == "__init__" else f"{package}.{stem}"
                if dot + suffix in _SUFFIXES:
                    self._hold_module(name, f"{folder}/{file}")
                elif file.isidentifier() and file not in _WITHOUT_MODULES and name not in NEVER_IMPORTED:
                    self._hold_package(name, f"{folder}/{file}")

    def _hold_module(self, name: str, path: str) -> None:
        """Hold a module that is not imported yet. Of several files, keep the one that Python prefers."""
        if name in sys.modules:
            return
        if (other := self._modules.get(name)) is None or _rank(path) > _rank(other.path):
            with suppress(OSError):
                self._modules[name] = HeldFile(path, with_checksum=path.endswith(".py"))

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Tell the import system to load a held module from its path, or from the held file if that moved.

        Other modules are left to the next finder. But one that has appeared in a package that has changed is
        refused, since it may belong to another version.
        """
        package = name.partition(".")[0]
        if (file := self._modules.get(name)) is None:
            if self._has_changed(package) and PathFinder.find_spec(name, path):
                raise _refusal(name, "it may belong to another version")
            return None
        if file.path.endswith(".py"):
            loader = None if file.is_in_place else _HeldSource(name, file)
            return spec_from_file_location(name, file.path, loader=loader)
        files = [file, *self._libraries[package]]
        if all(each.is_in_place for each in files):
            return spec_from_file_location(name, file.path)
        return spec_from_file_location(name, file.path, loader=_HeldExtension(name, files))

    def _has_changed(self, package: str) -> bool:
        """Whether a package's first file was replaced, modified or removed since the package was held."""
        version = self._versions.get(package)
        return version is not None and identity(version[0]) != version[1]


_installation = Installation()


def hold() -> None:
    """Hold the packages that are imported now, and those that will be. A second call adds the new ones."""
    imported = {name.partition(".")[0] for name in sys.modules}
    _installation.hold({*imported, *IMPORTED_LATE} - sys.stdlib_module_names - {"__main__"})
    if _installation not in sys.meta_path:
        sys.meta_path.insert(sys.meta_path.index(PathFinder), _installation)


def _top_level_spec(name: str) -> ModuleSpec | None:
    try:
        return find_spec(name)
    except (ImportError, ValueError):  # a module that was not imported from anywhere
        return None


def _rank(path: str) -> tuple[bool, bool]:
    """Order the files for one module name as Python prefers them: a package, then a compiled module."""
    return os.path.basename(path).startswith("__init__."), not path.endswith(".py")


def _bundled_libraries(folder: str) -> list[HeldFile]:
    """Hold the shared libraries that a wheel has bundled with the package in this folder.

    auditwheel puts them beside the package, and delocate inside it.
    """
    held = []
    for libraries in (f"{folder}.libs", f"{folder}/.dylibs"):
        with suppress(OSError):
            held += [HeldFile(f"{libraries}/{name}", with_checksum=False) for name in os.listdir(libraries)]
    return held


class _HeldSource(SourceFileLoader):
    """Loads a module from its held source.

    It neither reads nor writes cached bytecode, which now belongs to another version.
    """

    def __init__(self, name: str, file: HeldFile) -> None:
        super().__init__(name, file.path)
        self._file = file

    def get_code(self, fullname: str | None = None) -> CodeType:
        try:
            return compile(self._file.read(), self.path, "exec", dont_inherit=True)
        except OSError as error:
            raise _refusal(self.name, error) from None


class _HeldExtension(ExtensionFileLoader):
    """Loads a compiled module from held files: the module itself, followed by its libraries."""

    def __init__(self, name: str, files: list[HeldFile]) -> None:
        super().__init__(name, files[0].path)
        self._files = files

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        """Copy the files to a temporary folder, and load the module from there.

        The copies keep their relative places, by which the module finds its libraries.
        """
        try:
            with TemporaryDirectory(prefix="shoal-") as folder:
                for file in self._files:
                    file.copy_to(f"{folder}/{file.path}")
                spec.origin = f"{folder}/{self.path}"
                return super().create_module(spec)
        except (ImportError, OSError) as error:
            raise _refusal(self.name, error) from None


def _refusal(name: str, reason: object) -> ImportError:
    return ImportError(
        f"the installation has changed since this node started, and {name} cannot be loaded: {reason}."
        " Restart the node",
        name=name,
    )
