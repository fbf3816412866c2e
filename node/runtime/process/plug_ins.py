"""Loads plug-ins: Python modules that extend a node, imported before the node accepts clients.

A plug-in declares what it adds with `shoal.plugin`. The directive `load-commands` names a module, as in
`package.module`, or the path of a Python file. An installed package can also name its own in the entry-point
group `shoal.commands`.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from importlib import import_module
from importlib.util import find_spec, module_from_spec, spec_from_file_location

ENTRY_POINTS = "shoal.commands"

_loaded: list[str] = []
"""The plug-ins whose import has begun."""


class PlugInError(Exception):
    """A plug-in cannot be loaded. The message names it and gives the reason."""


def load(modules: Sequence[str]) -> None:
    """Import the installed entry points, then `modules`. Raises PlugInError at the first failure."""
    if any(map(_may_have_entry_points, sys.path)):
        from importlib.metadata import entry_points

        for entry_point in sorted(entry_points(group=ENTRY_POINTS), key=lambda found: found.name):
            _load(f"entry point {entry_point.name} = {entry_point.value}", entry_point.load)
    for name in modules:
        _load(f"load-commands {name}", partial(_import_file if _is_path(name) else import_module, name))


def are_loaded() -> bool:
    """Whether the code of any plug-in has run in this process."""
    return bool(_loaded)


def _is_path(name: str) -> bool:
    return os.sep in name or (name.endswith(".py") and os.path.isfile(name))


def _import_file(path: str) -> None:
    """Import a file under its own name. Its folder stays off the search path, where it could hide modules."""
    name, extension = os.path.splitext(os.path.basename(path))
    spec = spec_from_file_location(name, os.path.abspath(path))
    if extension != ".py" or not name.isidentifier() or spec is None or spec.loader is None:
        raise ImportError("give a module, or a file that is named like a module and ends in .py")
    if other := find_spec(name):
        if not (other.has_location and os.path.samefile(other.origin or "", path)):
            raise ImportError(f"another module is named {name}; rename the file")
        import_module(name)
        return
    sys.modules[name] = module_from_spec(spec)
    spec.loader.exec_module(sys.modules[name])


def _may_have_entry_points(location: str) -> bool:
    """Whether a distribution in this entry of `sys.path` may declare a plug-in.

    This quick check saves most nodes the slow import of `importlib.metadata`.
    """
    try:
        names = os.listdir(location or ".")
    except OSError:
        return os.path.isfile(location)  # a ZIP archive
    for name in names:
        if name.lower().endswith(("dist-info", "egg-info")):
            with suppress(OSError), open(os.path.join(location, name, "entry_points.txt"), "rb") as file:
                if ENTRY_POINTS.encode() in file.read():
                    return True
    return False


def _load(what: str, importing: Callable[[], object]) -> None:
    """Import one plug-in by calling `importing`.

    Any exception becomes a PlugInError that names `what`, so that the node never starts with half a plug-in.
    """
    _loaded.append(what)
    try:
        importing()
    except Exception as error:
        raise PlugInError(f"Cannot load commands ({what}): {type(error).__name__}: {error}") from error
