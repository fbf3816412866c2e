"""Chooses between the compiled implementation and the one in pure Python.

The compiled modules are in the `native` subpackages. They are used together or not at all, because they read
each other's memory.
"""

import os
from importlib.util import find_spec

IS_COMPILED = os.environ.get("SHOAL_PURE", "0") in ("", "0") and bool(
    find_spec("shoal.node.resp.native.writer")
)
