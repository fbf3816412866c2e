"""Fills the command table by importing every module that declares commands."""

from __future__ import annotations

from functools import cache
from importlib import import_module
from pkgutil import walk_packages

PACKAGES = ("shoal.node.commands", "shoal.node.server.commands")


@cache
def load() -> None:
    """Register every built-in command. A second call changes nothing."""
    for package in PACKAGES:
        for module in walk_packages(import_module(package).__path__, f"{package}."):
            if ".native." not in module.name:  # these declare nothing, and may not be built
                import_module(module.name)
