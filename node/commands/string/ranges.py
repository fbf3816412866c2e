"""GETRANGE, SUBSTR, APPEND, SETRANGE and LCS.

A string that is modified in place becomes a `bytearray`, so an append costs only the bytes it adds. Reads
copy only the requested range.
"""

from __future__ import annotations

from shoal.node.commands.call import Call
from shoal.node.commands.options import SYNTAX_ERROR
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, KeyUse, key_arg, key_at, one_key, token
from shoal.node.commands.string.write_back import write_back
from shoal.node.dataset.algorithms.common_subsequence import Match, longest_common_subsequence
from shoal.node.dataset.algorithms.numbers import require_integer
from shoal.node.persistence.dump_payload import NO_MEMORY
from shoal.node.resp.replies import CommandError, Reply

TOO_LONG = "ERR string exceeds maximum allowed size (proto-max-bulk-len)"
RANGE = (key_arg(), Arg("start", "integer"), Arg("end", "integer"))
READ = one_key(KeyUse.RO | KeyUse.ACCESS)


@command(
    "GETRANGE",
    arity=4,
    flags=Flag.READONLY,
    group="string",
    since="2.4.0",
    complexity="O(N) for N bytes returned.",
    summary="Returns the bytes of a string between two inclusive offsets.",
    keys=READ,
    arguments=RANGE,
)
def getrange(call: Call, key: bytes, start: bytes, end: bytes) -> Reply:
    first = require_integer(start)
    last = require_integer(end)
    value = call.db.view_string(key)
    # An inverted range of negative offsets is empty, although clamping could turn it into byte 0.
    if value is None or (first < 0 and last < 0 and first > last):
        return b""
    size = len(value)
    first = max(first + size, 0) if first < 0 else first
    last = max(last + size, 0) if last < 0 else last
    return bytes(value[first : last + 1])


@command(
    "SUBSTR",
    arity=4,
    flags=Flag.READONLY,
    group="string",
    since="1.0.0",
    complexity="O(N) for N bytes returned.",
    summary="Returns the bytes of a string between two inclusive offsets.",
    keys=READ,
    arguments=RANGE,
    deprecated_since="2.0.0",
    replaced_by="`GETRANGE`",
)
def substr(call: Call, key: bytes, start: bytes, end: bytes) -> Reply:
    return getrange(call, key, start, end)


@command(
    "APPEND",
    arity=3,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.FAST,
    group="string",
    since="2.0.0",
    complexity="O(N) for N bytes appended, amortised.",
    summary="Appends bytes to a string, creating it if needed, and returns the new length.",
    keys=one_key(KeyUse.RW | KeyUse.INSERT),
    arguments=(key_arg(), Arg("value")),
)
def append(call: Call, key: bytes, suffix: bytes) -> Reply:
    value = call.db.change_string(key)
    if value is None:
        call.db.set(key, suffix)
        call.db.changed(key, "append")
        return len(suffix)
    require_length(call, len(value) + len(suffix))
    value = to_mutable(call, key, value)
    value += suffix
    call.db.changed(key, "append")
    return len(value)


@command(
    "SETRANGE",
    arity=4,
    flags=Flag.WRITE | Flag.DENYOOM,
    group="string",
    since="2.2.0",
    complexity="O(N) for N bytes written, including padding.",
    summary="Writes bytes into a string at an offset and returns the new length.",
    keys=one_key(KeyUse.RW | KeyUse.UPDATE),
    arguments=(key_arg(), Arg("offset", "integer"), Arg("value")),
)
def setrange(call: Call, key: bytes, offset: bytes, patch: bytes) -> Reply:
    start = require_integer(offset)
    if start < 0:
        raise CommandError("ERR offset is out of range")
    value = call.db.change_string(key)
    if not patch:
        return len(value or b"")
    end = start + len(patch)
    require_length(call, end)
    value = to_padded(call, key, value or b"", end)
    value[start:end] = patch
    call.db.changed(key, "setrange")
    return len(value)


@command(
    "LCS",
    arity=-3,
    flags=Flag.READONLY,
    group="string",
    since="7.0.0",
    complexity="O(N*M) for strings of N and M bytes.",
    summary="Returns the longest common subsequence of two strings, its length or its positions.",
    keys=(key_at(1, KeyUse.RO | KeyUse.ACCESS, last=1),),
    arguments=(
        key_arg("key1"),
        key_arg("key2"),
        token("LEN", optional=True),
        token("IDX", optional=True),
        Arg("len", "integer", token="MINMATCHLEN", optional=True),
        token("WITHMATCHLEN", optional=True),
    ),
)
def lcs(call: Call, key1: bytes, key2: bytes, *options: bytes) -> Reply:
    return compare_strings(call, *read_both(call, key1, key2), options)


def read_both(call: Call, key1: bytes, key2: bytes) -> tuple[bytes, bytes]:
    """Return the strings that LCS compares. A missing key counts as an empty string."""
    try:
        return call.db.read_string(key1) or b"", call.db.read_string(key2) or b""
    except CommandError:
        raise CommandError("ERR The specified keys must contain string values") from None


def compare_strings(call: Call, first: bytes, second: bytes, options: tuple[bytes, ...]) -> Reply:
    """Return the reply of LCS with these options."""
    flags, min_length = _parse_lcs_options(options)
    if flags >= {b"LEN", b"IDX"}:
        raise CommandError("ERR If you want both the length and indexes, please just use IDX.")
    # Redis refuses if its table, of four bytes for each pair of positions, would be too large.
    if (len(first) + 1) * (len(second) + 1) * 4 > call.max_bulk_bytes:
        raise CommandError("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len")
    matches = longest_common_subsequence(first, second)
    size = sum(match.length for match in matches)
    if b"IDX" in flags:
        shown: list[Reply] = [
            _show(match, b"WITHMATCHLEN" in flags) for match in matches if match.length >= min_length
        ]
        return {b"matches": shown, b"len": size}
    if b"LEN" in flags:
        return size
    return b"".join([first[match.first : match.first + match.length] for match in reversed(matches)])


def _parse_lcs_options(options: tuple[bytes, ...]) -> tuple[set[bytes], int]:
    """Return which of LEN, IDX and WITHMATCHLEN are given, and MINMATCHLEN."""
    flags: set[bytes] = set()
    min_length = 0
    rest = iter(options)
    for option in rest:
        arg = option.upper()
        if arg == b"MINMATCHLEN":
            amount = next(rest, None)
            if amount is None:
                raise CommandError(SYNTAX_ERROR)
            min_length = require_integer(amount)
        elif arg in (b"LEN", b"IDX", b"WITHMATCHLEN"):
            flags.add(arg)
        else:
            raise CommandError(SYNTAX_ERROR)
    return flags, min_length


def _show(match: Match, with_length: bool) -> Reply:
    """Return a match as IDX lists it: its inclusive range in each string, and optionally its length."""
    last = match.length - 1
    shown: list[Reply] = [[match.first, match.first + last], [match.second, match.second + last]]
    return [*shown, match.length] if with_length else shown


# --- strings altered in place, for the bit commands too ------------------------------------------------


def require_length(call: Call, size: int) -> None:
    """CommandError if a string would become longer than a client could ever send or receive."""
    if size > call.max_bulk_bytes:
        raise CommandError(TOO_LONG)


def to_mutable(call: Call, key: bytes, value: bytes | bytearray) -> bytearray:
    """Return the key's string as a `bytearray`, converting the stored value if needed."""
    if type(value) is bytearray:
        return value
    mutable = bytearray(value)
    write_back(call.db, key, mutable)
    return mutable


def to_padded(call: Call, key: bytes, value: bytes | bytearray, size: int) -> bytearray:
    """Return the key's string as a `bytearray`, padded with zeros to at least `size`, and store it.

    A short command may ask for more memory than the system has. That is an error for the client.
    """
    try:
        padded = value if type(value) is bytearray else bytearray(value)
        grow(padded, size)
    except (MemoryError, OverflowError):
        if call.is_replaying:  # a replica must not skip the write
            raise MemoryError from None
        raise CommandError(NO_MEMORY) from None
    if padded is not value:
        write_back(call.db, key, padded)
    return padded


def grow(value: bytearray, size: int) -> None:
    """Pad with zero bytes up to a size."""
    if len(value) < size:
        value.extend(bytes(size - len(value)))
