"""Fills the command table by importing every module that declares commands."""

from __future__ import annotations

import os
from functools import cache
from importlib import import_module

from shoal.node.modules import BUILT_IN

PACKAGES = ("shoal.node.commands", "shoal.node.server.commands")


@cache
def load() -> None:
    """Register every built-in command. A second call changes nothing."""
    for package in PACKAGES:
        _import_all(package)
    for name in BUILT_IN:
        import_module(f"shoal.node.modules.{name}.declarations")


def _import_all(name: str) -> None:
    for directory in getattr(import_module(name), "__path__", []):
        for file in sorted(os.listdir(directory)):  # much faster than `pkgutil`
            child = file.removesuffix(".py")
            is_module = child != file or os.path.exists(f"{directory}/{file}/__init__.py")
            # `native` declares no commands, and may not be built.
            if is_module and child.isidentifier() and child not in ("__init__", "native"):
                _import_all(f"{name}.{child}")
