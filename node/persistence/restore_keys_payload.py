"""The arguments of RESTORE-KEYS, which migrates many keys to another Shoal node in one command.

RESTORE costs a dispatch, a slot lookup and a checksum per key. RESTORE-KEYS pays them once. Its arguments are
key, TTL and value for each key, then `REPLACE` or `KEEP`, then a little-endian CRC-64 of all of these.

The TTL is in milliseconds, 0 for none. It is relative because the two clocks may differ. A value is an RDB
object type and encoding, as in a DUMP payload. A string is only a marker followed by its bytes.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from shoal.node.dataset.algorithms.numbers import require_integer
from shoal.node.dataset.types.values import Value
from shoal.node.persistence.crc64 import crc64
from shoal.node.persistence.dump_payload import INVALID_TTL, WRONG_CHECKSUM, read_value
from shoal.node.persistence.rdb_writer import encode_value
from shoal.node.resp.replies import CommandError

RESTORE_KEYS = b"RESTORE-KEYS"
SYNTAX_ERROR = "ERR syntax error"
_REPLACE = b"REPLACE"
_KEEP = b"KEEP"
_STRING_MARK = b"s"
"""Neither an RDB object type nor the first byte of a RESP header."""
_TRAILING_ARGUMENTS = 2


class MovingKey(NamedTuple):
    """A key to send. `ttl_ms` is 0 if it does not expire."""

    key: bytes
    ttl_ms: int
    value: Value


def pack(keys: Sequence[MovingKey], *, replace: bool) -> list[bytes]:
    """Build the command, including its name."""
    arguments = [RESTORE_KEYS]
    for key, ttl_ms, value in keys:
        arguments += (
            key,
            b"%d" % ttl_ms,
            _STRING_MARK + value if type(value) is bytes else b"".join(encode_value(value)),
        )
    arguments.append(_REPLACE if replace else _KEEP)
    arguments.append(_checksum(arguments[1:]))
    return arguments


class ReceivedKeys(NamedTuple):
    """A decoded command. `ttls_ms` lists only the keys that expire."""

    values: dict[bytes, Value]
    ttls_ms: dict[bytes, int]
    replace: bool


def unpack(arguments: Sequence[bytes], decoded: Mapping[bytes, Value] = {}) -> ReceivedKeys:
    """Decode the arguments after the command name. Raises CommandError if any is corrupt.

    `decoded` has the values that the caller has decoded already, by key.
    """
    *covered, checksum = arguments
    if len(arguments) % 3 != _TRAILING_ARGUMENTS or covered[-1] not in (_REPLACE, _KEEP):
        raise CommandError(SYNTAX_ERROR)
    if checksum != _checksum(covered):
        raise CommandError(WRONG_CHECKSUM)
    names = covered[:-1:3]
    ttls = covered[1::3]
    bodies = covered[2::3]
    values = {
        name: body[1:] if body[:1] == _STRING_MARK else decoded[name] if name in decoded else read_value(body)
        for name, body in zip(names, bodies, strict=True)
    }
    ttls_ms = {name: _parse_ttl(ttl) for name, ttl in zip(names, ttls, strict=True) if ttl != b"0"}
    return ReceivedKeys(values, ttls_ms, covered[-1] == _REPLACE)


def _parse_ttl(argument: bytes) -> int:
    ttl_ms = require_integer(argument)
    if ttl_ms <= 0:
        raise CommandError(INVALID_TTL)
    return ttl_ms


def _checksum(arguments: Sequence[bytes]) -> bytes:
    return crc64(b"".join(arguments)).to_bytes(8, "little")
