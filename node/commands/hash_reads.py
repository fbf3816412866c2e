"""Finds the hash for a command that reads only some of its fields."""

from __future__ import annotations

from shoal.node.dataset.database import WRONG_TYPE, Database
from shoal.node.dataset.expiry.field_expiry import live_fields
from shoal.node.dataset.expiry.live_fields import LiveFields
from shoal.node.dataset.types.hashes import ExpiringHash, HashValue
from shoal.node.resp.replies import CommandError


def read_fields(database: Database, key: bytes) -> HashValue | LiveFields | None:
    """`Database.read_hash`, but a replica gets a view instead of a copy. A view can be empty."""
    value = database.read(key)
    if isinstance(value, ExpiringHash):
        return live_fields(database, key, value)
    if value is None or isinstance(value, HashValue):
        return value
    raise CommandError(WRONG_TYPE)
