"""Caches the bytecode of the methods that attrs and `dataclasses` generate.

Both build source text for each class and compile it, on every start. trio has dozens of such classes. Neither
library has a hook, so a global in its module shadows the builtin that it calls, until the imports are done.
The key is the whole source text, so an entry is never stale. A library that changes only loses the speedup.
"""

from __future__ import annotations

from types import CodeType, ModuleType
from typing import Any
from zlib import crc32

Snippets = dict[tuple[str, str, str], CodeType]
"""A key is the arguments of `compile`."""


class GeneratedCode:
    def __init__(self, cached: Snippets) -> None:
        self._shadowed: list[tuple[ModuleType, str]] = []
        self._cached = cached
        self.used: Snippets = {}

    def attach(self, module: ModuleType) -> None:
        """If this module generates code, make it use the cache."""
        if module.__name__ == "attr._make":
            self._shadow(module, "compile", self._compile)
            self._shadow(module, "hash", _stable_hash)
        elif module.__name__ == "dataclasses":
            self._shadow(module, "exec", self._exec)

    def detach_all(self) -> None:
        while self._shadowed:
            delattr(*self._shadowed.pop())
        self._cached = self.used = {}  # each module's loader keeps this object alive

    def _shadow(self, module: ModuleType, name: str, function: object) -> None:
        setattr(module, name, function)
        self._shadowed.append((module, name))

    def _compile(self, *args: Any, **options: Any) -> Any:
        if options or [type(arg) for arg in args] != [str, str, str]:
            return compile(*args, **options)
        source, filename, mode = args
        code = self.used[args] = self._cached.get(args) or compile(source, filename, mode, dont_inherit=True)
        return code

    def _exec(self, source: str | CodeType, *args: Any, **options: Any) -> None:
        code = self._compile(source, "<string>", "exec") if isinstance(source, str) else source
        exec(code, *args, **options)


def _stable_hash(value: object) -> int:
    """attrs puts the hash of a class's name into the source text, which would differ in each process."""
    return crc32(value.encode(errors="replace")) if type(value) is str else hash(value)
