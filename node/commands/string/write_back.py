"""Stores the new value of a string that a command has just looked up."""

from __future__ import annotations

from shoal.node.dataset.database import Database
from shoal.node.dataset.types.values import StringValue


def write_back(db: Database, key: bytes, value: StringValue) -> None:
    """Store a string, keeping the expiry of an existing key. The lookup has counted the access already."""
    if db.peek(key) is None:
        db.set(key, value)
    else:
        db.replace(key, value)
