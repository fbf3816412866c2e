"""Stores the result of commands such as SINTERSTORE and ZRANGESTORE."""

from __future__ import annotations

from shoal.node.commands.call import Call
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.values import SetValue


def store_result(call: Call, destination: bytes, value: ListValue | SetValue | SortedSet, event: str) -> int:
    """Overwrite the destination with the result, or delete it if the result is empty. Returns the size.

    The result must be complete before the call, because the destination may be one of its sources.
    """
    if value:
        call.db.set(destination, value)
        call.db.changed(destination, event)
    elif call.db.delete(destination):
        call.db.changed(destination, "del")
    return len(value)
