"""Functions that are declared at startup and imported when they are first called."""

from __future__ import annotations

import sys
from collections.abc import Callable
from importlib import import_module
from typing import Any


class LazyFunction:
    """Stands for a function of a module that may not have been imported."""

    def __init__(self, module: str, name: str) -> None:
        self.__module__ = module
        self.__name__ = name

    @property
    def is_imported(self) -> bool:
        return self.__module__ in sys.modules

    def imported(self) -> Callable[..., Any]:
        function: Callable[..., Any] = getattr(import_module(self.__module__), self.__name__)
        return function

    def __call__(self, *arguments: Any) -> Any:
        return self.imported()(*arguments)


def lazy(module: str, name: str) -> Callable[..., Any]:
    """Name the function of a command or timer without importing it: `command(...)(lazy(module, name))`.

    The command's first call imports the module. A timer (`server/config/extensions.py`) that is not declared
    for certain types of values does not run until something else has imported it.
    """
    return LazyFunction(module, name)
