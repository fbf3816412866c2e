"""Finds reference cycles. A node never collects old objects, so a cycle that has lived a while is a leak."""

from __future__ import annotations

import gc
from collections.abc import Callable

from shoal.node.runtime.process.garbage_collector import IS_INCREMENTAL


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


def ids_of_old_objects() -> set[int]:
    """Identify the containers in the oldest generation. The incremental collector lists it in two parts."""
    generations = (1, 2) if IS_INCREMENTAL else (2,)
    return {id(found) for generation in generations for found in gc.get_objects(generation)}
