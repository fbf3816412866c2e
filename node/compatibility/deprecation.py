"""Tells the author of a plug-in about each former name that it uses, once.

The warning never raises, even where warnings are errors: a former name keeps working, and an exception in the
middle of a write would leave it half done. Python hides such warnings by default, so a node also logs them.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Callable

_NOT_THE_USER = ("shoal.node.compatibility.", "importlib.", "_frozen_importlib.")

_reported: dict[str, str] = {}
"""The log line for each former name that has been used."""
_logs: list[Callable[[str], None]] = []


def report_to(log: Callable[[str], None]) -> None:
    """Log the uses so far, and all later ones. Plug-ins are imported before the log is open."""
    _logs.append(log)
    for line in _reported.values():
        log(line)


def warn(former: str, current: str) -> None:
    """Warn and log that a former name was used, once for each name, at the caller's file and line."""
    if former in _reported:
        return
    frame = sys._getframe()
    while frame.f_back and f"{frame.f_globals.get('__name__')}.".startswith(_NOT_THE_USER):
        frame = frame.f_back
    text = f"{former} is deprecated; use {current} instead"
    file = frame.f_code.co_filename
    line = frame.f_lineno
    _reported[former] = f"{file}:{line}: DeprecationWarning: {text}"
    for log in _logs:
        log(_reported[former])
    try:
        warnings.warn_explicit(text, DeprecationWarning, file, line, frame.f_globals.get("__name__", file))
    except DeprecationWarning as warning:
        warnings.showwarning(warning, DeprecationWarning, file, line)
