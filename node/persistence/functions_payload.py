"""The payload of FUNCTION DUMP and FUNCTION RESTORE: libraries in RDB encoding, then DUMP's footer."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.node.persistence import rdb_format as rdb
from shoal.node.persistence.dump_payload import checked, seal
from shoal.node.persistence.errors import NeedMore, RdbError
from shoal.node.persistence.rdb_primitives import encode_string
from shoal.node.persistence.rdb_source import RdbSource
from shoal.node.resp.replies import CommandError

_FUNCTION = bytes((rdb.FUNCTION2,))


def dump_functions(sources: Iterable[bytes]) -> bytes:
    """Serialize libraries for Redis 7.0 and later."""
    return seal(b"".join(_FUNCTION + encode_string(source) for source in sources))


def restore_functions(payload: bytes) -> list[bytes]:
    """Return the source of each library. Raises CommandError if the payload is invalid."""
    source = RdbSource(checked(payload))
    found: list[bytes] = []
    try:
        while source.position < len(source.data):
            if source.byte() != rdb.FUNCTION2:
                raise CommandError("ERR given type is not a function")
            found.append(source.string())
    except (RdbError, NeedMore):
        raise CommandError("ERR Failed loading library data") from None
    return found
