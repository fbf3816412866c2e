"""Chooses between the compiled implementation and the one in pure Python.

The compiled modules are in the `native` subpackages. They are used together or not at all, because they read
each other's memory.
"""

import os

from shoal.node.build_record import why_unusable


def _is_set(variable: str) -> bool:
    return os.environ.get(variable, "") not in ("", "0")


WANTS_PURE = _is_set("SHOAL_PURE")
FALLBACK_REASON = None if WANTS_PURE else why_unusable()
"""Why pure Python runs although the user did not ask for it."""
MAY_FALL_BACK = not _is_set("SHOAL_REQUIRE_COMPILED")
IS_COMPILED = not WANTS_PURE and FALLBACK_REASON is None
NAME = "compiled" if IS_COMPILED else "python"
