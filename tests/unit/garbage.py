"""Finds reference cycles. A node never collects old objects, so a cycle that has lived a while is a leak."""

from __future__ import annotations

import gc
from collections.abc import Callable


def cyclic_garbage(action: Callable[[], object]) -> set[str]:
    """The types of the objects that `action` leaves in cycles."""
    gc.collect()
    while gc.collect():  # the finalizers of an earlier test's coroutines keep its garbage for another round
        pass
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        action()
        gc.collect()
        return {type(found).__name__ for found in gc.garbage}
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
