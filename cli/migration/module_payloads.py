"""Make the DUMP payloads of module values comparable, with the server's own reader."""

from __future__ import annotations

from hashlib import sha256

from shoal.node.persistence.errors import NeedMore, RdbError
from shoal.node.persistence.module_encoding import uncompressed
from shoal.node.persistence.rdb_format import MODULE
from shoal.node.persistence.rdb_source import RdbSource


def module_digest(payload: bytes) -> str | None:
    """Hash the DUMP payload of a module's value, or return None if it is anything else.

    value_comparison.py uses it to tell whether two servers have the same value for a key.
    The hash ignores the compression, which differs between releases and builds.
    """
    source = RdbSource(payload)
    digest = sha256()
    try:
        if source.byte() != MODULE:
            return None
        for piece in uncompressed(source):
            digest.update(piece)
    except (NeedMore, RdbError):
        return None
    return digest.hexdigest()
