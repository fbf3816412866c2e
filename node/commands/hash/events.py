"""Reports which fields of a hash a command has changed."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.node.commands.call import Call
from shoal.node.dataset.observers import Change


def fields_changed(call: Call, key: bytes, event: str, fields: Sequence[bytes], count: int = 1) -> None:
    """Record `count` changes to a hash, and tell the observers which fields they concern.

    `event` is the keyspace event. Observers (`dataset/observers.py`) subscribe to changes of keys, and
    `writes` is empty if none wants writes.
    """
    call.db.changed(key, event, count)
    if (observers := call.keyspace.observers).writes and fields:
        observers.report(call.db, key, Change.FIELDS_WRITTEN, event, fields)
