"""The values of `Keyspace.expiry_mode`, which `old_methods.py` derives from today's two flags."""

from __future__ import annotations

from enum import Enum


class ExpiryMode(Enum):
    """What an access does with an expired key."""

    DELETE = "a primary deletes it and propagates DEL"
    HIDE = "a replica, or a primary whose writes are paused, answers as if it were gone"
    IGNORE = "while applying the primary's stream or loading, only the stream decides"
