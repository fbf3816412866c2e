"""Fills the command table by importing every module that declares commands."""

from __future__ import annotations

from functools import cache
from importlib import import_module
from pkgutil import iter_modules

PACKAGES = ("shoal.node.commands", "shoal.node.server.commands")


@cache
def load() -> None:
    """Register every built-in command. A second call changes nothing."""
    for package in PACKAGES:
        _import_all(package)


def _import_all(name: str) -> None:
    for child in iter_modules(getattr(import_module(name), "__path__", [])):
        if child.name != "native":  # declares no commands, and may not be built
            _import_all(f"{name}.{child.name}")
