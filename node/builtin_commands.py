"""Fills the command table by importing every module that declares commands.

`MODULES` are the built-in modules, such as JSON and search. They register themselves like plug-ins.
"""

from __future__ import annotations

import os
from functools import cache
from importlib import import_module

from shoal.node.commands.lazy_functions import LazyFunction
from shoal.node.commands.registry import COMMANDS, PLUG_IN_NAMES, PLUG_INS, is_from
from shoal.node.dataset.types.module_values import DATA_CLASSES, LAZY_TYPES, VALUE_CLASSES
from shoal.node.modules import BUILT_IN
from shoal.node.server.config.extensions import INFO_FUNCTIONS

PACKAGES = ("shoal.node.commands", "shoal.node.server.commands")
MODULES = tuple(f"shoal.node.modules.{name}" for name in BUILT_IN)
_DECLARATIONS = frozenset({"declarations", "declarations.py"})
"""A package with such a module loads its other modules on first use."""


@cache
def load() -> None:
    """Register every built-in command. A second call changes nothing."""
    for package in PACKAGES:
        _import_all(package)
    for package in MODULES:
        import_module(f"{package}.declarations")
        listed = PLUG_IN_NAMES[package]
        PLUG_INS[listed] = PLUG_INS.pop(listed)  # MODULE LIST must not depend on the order of imports


def import_handlers(package: str) -> None:
    """Import the lazy handlers of a package now, so that no command has to."""
    for parent in COMMANDS.values():
        for spec in (parent, *parent.subcommands.values()):
            if isinstance(spec.handler, LazyFunction) and is_from(spec, package):
                spec.handler.imported()


def yield_to_plug_ins() -> None:
    """Remove each built-in module with a type that a plug-in has declared.

    Its commands would create values that are saved under the type's name, and then loaded by the plug-in.
    `LAZY_TYPES` maps a type's name to the Python module that declares it.
    """
    for cls in (*VALUE_CLASSES.values(), *DATA_CLASSES.values()):
        if cls.is_built_in or (source := LAZY_TYPES.get(cls.type_name)) is None:
            continue
        for package in MODULES:
            if source.startswith(f"{package}."):
                _remove(package)


def _remove(package: str) -> None:
    """Unregister a module's commands, and its name and INFO section unless another package shares those."""
    for name in [name for name, spec in COMMANDS.items() if is_from(spec, package)]:
        del COMMANDS[name]
    listed = PLUG_IN_NAMES.pop(package, None)
    if listed is not None and listed not in PLUG_IN_NAMES.values():
        del PLUG_INS[listed]
        INFO_FUNCTIONS.pop(listed, None)


def _import_all(name: str) -> None:
    """Import a module, or a package and all below it. Of a package with `declarations`, import only that."""
    for directory in getattr(import_module(name), "__path__", []):
        files = sorted(os.listdir(directory))  # much faster than `pkgutil`
        for file in _DECLARATIONS.intersection(files) or files:
            child = file.removesuffix(".py")
            is_module = child != file or os.path.exists(f"{directory}/{file}/__init__.py")
            # `native` declares no commands, and may not be built.
            if is_module and child.isidentifier() and child not in ("__init__", "native"):
                _import_all(f"{name}.{child}")
