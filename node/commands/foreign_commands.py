"""Commands and options that Shoal does not offer, but newer servers send to replicas and the AOF.

A replica applies them as far as they affect data that it stores. Clients cannot use them: Shoal has no
idempotent XADD, so accepting its options would give a false guarantee.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from shoal.node.commands.call import Call
from shoal.node.commands.conditions import COMPARISONS
from shoal.node.commands.hash.options import LATEST_MS
from shoal.node.commands.options import SYNTAX_ERROR
from shoal.node.commands.spec import CommandSpec, Flag, Handler
from shoal.node.commands.stream.deliveries import find_group, propagate_claim, seen_consumer
from shoal.node.dataset.algorithms.numbers import INT64_MAX, parse_integer, require_integer
from shoal.node.dataset.types.stream_ids import parse_strict_id
from shoal.node.dataset.types.streams import Stream
from shoal.node.resp.replies import OK, CommandError, Reply

Words = list[bytes]

# --- our commands with other arguments -----------------------------------------------------------------

_PRODUCER_OPTIONS = {b"IDMP": 3, b"IDMPAUTO": 2}
"""The options for idempotent producers (Redis 8.6) and their lengths in arguments."""


def _xadd(argv: Words) -> Words:
    """Drop the producer. The primary has checked for a duplicate already."""
    position = 2
    while position < len(argv) - 1 and argv[position][:1].isalpha():
        arg = argv[position].upper()
        if arg in _PRODUCER_OPTIONS:
            return argv[:position] + argv[position + _PRODUCER_OPTIONS[arg] :]
        if arg in (b"MAXLEN", b"MINID", b"LIMIT"):
            position += 2 if argv[position + 1] in (b"=", b"~") else 1
        position += 1
    return argv


def _set(argv: Words) -> Words:
    """Drop comparisons, which held on the primary. Redis takes a second condition after one; we do not."""
    if len(argv) <= 5:
        return argv
    kept, rest = argv[:3], iter(argv[3:])
    for arg in rest:
        if arg.upper() in COMPARISONS:
            next(rest, None)
        else:
            kept.append(arg)
    return kept


def _fields_last(argv: Words, args_per_field: int) -> Words:
    """Move FIELDS to the end, as Redis 8.4 allows options after it. Clamp Valkey's larger expiries."""
    start = next((at for at in range(2, len(argv) - 1) if argv[at].upper() == b"FIELDS"), None)
    if start is None or (count := parse_integer(argv[start + 1]) or 0) < 1:
        return argv
    end = start + 2 + count * args_per_field
    options = [
        b"%d" % LATEST_MS if (parse_integer(arg) or 0) > LATEST_MS else arg
        for arg in argv[2:start] + argv[end:]
    ]
    return argv[:2] + options + argv[start:end]


REWORDINGS: dict[str, Callable[[Words], Words]] = {
    "SET": _set,
    "XADD": _xadd,
    "HPEXPIREAT": lambda argv: _fields_last(argv, 1),
    "HSETEX": lambda argv: _fields_last(argv, 2),
}
"""Functions that rewrite another server's form of a command into one that Shoal accepts."""

# --- commands that we do not have ----------------------------------------------------------------------


def _skip(call: Call, *args: bytes) -> Reply:
    """Ignore a command about idempotent producers. Loading a snapshot drops their state too."""
    return OK


def _xnack(call: Call, key: bytes, name: bytes, mode: bytes, *args: bytes) -> Reply:
    """Release entries (Redis 8.8). As in a loaded snapshot, a consumer without a name holds them."""
    stream = call.db.change_as(key, Stream)
    group = find_group(stream, key, name)
    assert stream is not None
    ids, retry_count, is_forced = _parse_xnack(args)
    for entry_id in ids:
        before = group.pending.get(entry_id)
        if before is None and not (is_forced and stream.has(entry_id)):
            continue
        count = 0 if before is None else before.deliveries
        by_mode = {b"SILENT": max(count - 1, 0), b"FATAL": INT64_MAX}.get(mode.upper(), count)
        pending = group.deliver(entry_id, seen_consumer(call, key, group, b""), 0)
        pending.deliveries = by_mode if retry_count is None else retry_count
        propagate_claim(call, key, name, group, entry_id, pending)
    return OK


def _parse_xnack(args: Sequence[bytes]) -> tuple[list[int], int | None, bool]:
    """IDS, RETRYCOUNT and FORCE."""
    ids: list[int] = []
    retry_count, is_forced = None, False
    rest = iter(args)
    for arg in rest:
        match arg.upper():
            case b"IDS":
                ids = [parse_strict_id(next(rest, b"")) for _ in range(require_integer(next(rest, b"")))]
            case b"RETRYCOUNT":
                retry_count = require_integer(next(rest, b""))
            case b"FORCE":
                is_forced = True
            case _:
                raise CommandError(SYNTAX_ERROR)
    return ids, retry_count, is_forced


def _declared(name: str, arity: int, since: str, handler: Handler) -> CommandSpec:
    return CommandSpec(name, arity, Flag.WRITE, "stream", since, complexity="", summary="", handler=handler)


FOREIGN_COMMANDS = (
    _declared("XCFGSET", -2, "8.6.0", _skip),
    _declared("XIDMPRECORD", 5, "8.6.0", _skip),
    _declared("XNACK", -7, "8.8.0", _xnack),
)
"""They are not in the registry, so COMMAND and ACL do not list them."""
