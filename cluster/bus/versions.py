"""The versions of Shoal's protocol on the cluster bus, and what each has added.

The number is in a byte of the header that other servers leave zero. It counts only with the flag that Shoal
sets in every header. A change of the protocol adds a version here.
"""

from __future__ import annotations

from enum import IntEnum
from functools import cache


class Version(IntEnum):
    """What a node's headers show about its software. A later release is taken for the newest version."""

    UNKNOWN = 0
    """We have had no packet from it since our start."""
    FOREIGN = 1
    """Redis or Valkey."""
    UNSUPPORTED = 2
    """A Shoal that sends no number. Its packets are refused (see membership/unsupported.py)."""
    SHARD_RECORDS = 3
    """Shoal 0.7. It saves the shard records, and a primary may request votes for itself."""


CURRENT = max(Version)


@cache
def version_of(number: int, has_shoal_flag: bool) -> Version:
    """Return the version that a header shows. Without Shoal's flag, the number's byte may mean anything."""
    if not has_shoal_flag:
        return Version.FOREIGN
    return Version(min(max(number, Version.UNSUPPORTED), CURRENT))
