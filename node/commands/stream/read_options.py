"""Parses the arguments of XREAD and XREADGROUP."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import field

from shoal.node.commands.options import SYNTAX_ERROR
from shoal.node.commands.timeouts import parse_timeout_ms
from shoal.node.dataset.algorithms.numbers import require_integer
from shoal.node.dataset.types.stream_ids import MAX_ID, parse_strict_id
from shoal.node.dataset.types.streams import Stream
from shoal.node.resp.replies import CommandError
from shoal.support.lazy_dataclasses import dataclass

NEW_ENTRIES = MAX_ID
"""Represents the id `>`."""

_OPERANDS = {b"BLOCK": 1, b"CLAIM": 1, b"COUNT": 1, b"GROUP": 2, b"NOACK": 0}
"""How many arguments follow each option that `parse_read` takes before STREAMS."""


@dataclass(slots=True)
class ReadRequest:
    """The arguments of XREAD or XREADGROUP. Each stream is read after its id in `ids`."""

    count: int | None = None
    block_ms: int | None = None
    has_group: bool = False
    group: bytes = b""
    consumer: bytes = b""
    no_ack: bool = False
    """NOACK: delivered entries do not become pending."""
    min_idle_ms: int | None = None
    """With CLAIM: pending entries that have been idle this long come before new ones."""
    keys: Sequence[bytes] = ()
    texts: Sequence[bytes] = ()
    """The id of each key, as it was typed."""
    ids: list[int] = field(default_factory=list)
    """The same ids, as far as XREAD has resolved them."""


def find_block_option(words: Sequence[bytes]) -> bytes | None:
    """Return the keyword BLOCK if it is among the options. A group or a key may have that name too.

    A node that emulates an older server refuses BLOCK in a script.
    """
    position = 0
    while position < len(words) and (option := words[position].upper()) in _OPERANDS:
        if option == b"BLOCK":
            return option
        position += 1 + _OPERANDS[option]
    return None


def parse_read(words: Sequence[bytes], command_name: str, now_ms: int) -> ReadRequest:
    """Parse the options, then the keys and ids after STREAMS."""
    request = ReadRequest()
    is_group = command_name == "XREADGROUP"
    position = 0
    while position < len(words):
        word = words[position].upper()
        left = len(words) - position - 1
        if word == b"BLOCK" and left:
            request.block_ms = parse_timeout_ms(words[position + 1], now_ms)
            position += 1
        elif word == b"COUNT" and left:
            request.count = max(require_integer(words[position + 1]), 0) or None
            position += 1
        elif word == b"CLAIM" and left:
            if not is_group:
                raise CommandError(_ONLY_FOR_GROUPS.format("CLAIM"))
            request.min_idle_ms = _parse_min_idle(words[position + 1])
            position += 1
        elif word == b"STREAMS" and left:
            if left % 2:
                raise CommandError(_UNBALANCED_FOR_GROUP if is_group else _UNBALANCED)
            middle = position + 1 + left // 2
            request.keys = words[position + 1 : middle]
            request.texts = words[middle:]
            if is_group and not request.has_group:
                raise CommandError("ERR Missing GROUP option for XREADGROUP")
            return request
        elif word == b"GROUP" and left >= 2:
            if not is_group:
                raise CommandError(_ONLY_FOR_GROUPS.format("GROUP"))
            request.group = words[position + 1]
            request.consumer = words[position + 2]
            request.has_group = True
            position += 2
        elif word == b"NOACK":
            if not is_group:
                raise CommandError(_ONLY_FOR_GROUPS.format("NOACK"))
            request.no_ack = True
        else:
            break
        position += 1
    raise CommandError(SYNTAX_ERROR)


def key_positions(argv: Sequence[bytes]) -> list[int]:
    """Locate the keys. Searching for STREAMS is not enough: a group or consumer may have that name."""
    position = 1
    while position < len(argv) and (arg := argv[position].upper()) in _OPERANDS:
        position += 1 + _OPERANDS[arg]
    count, is_unbalanced = divmod(len(argv) - position - 1, 2)
    if count < 1 or is_unbalanced or argv[position].upper() != b"STREAMS":
        return []
    return list(range(position + 1, position + 1 + count))


def _parse_min_idle(text: bytes) -> int:
    idle_ms = require_integer(text, "ERR min-idle-time is not an integer or out of range")
    if idle_ms < 0:
        raise CommandError("ERR min-idle-time must be a positive integer")
    return idle_ms


def id_read_last(text: bytes, stream: Stream | None) -> int:
    """Return the id after which XREAD starts."""
    if text == b"$":
        return 0 if stream is None else stream.last_id
    if text == b"+":
        return id_before_last(stream)
    if text == b">":
        raise CommandError(_NEW_FOR_XREAD)
    return parse_strict_id(text)


def id_before_last(stream: Stream | None) -> int:
    """Resolve `+` so that the read returns the last entry, or the next one if the stream is empty."""
    if stream is None:
        return 0
    return stream.top_id - 1 if len(stream) else stream.last_id


def id_to_read_for_group(text: bytes) -> int:
    """Return the id after which a consumer rereads its pending entries, or NEW_ENTRIES for `>`."""
    if text in (b"$", b"+"):
        raise CommandError(_NO_HISTORY_FOR_GROUP.replace("$", text.decode()))
    return NEW_ENTRIES if text == b">" else parse_strict_id(text)


_ONLY_FOR_GROUPS = "ERR The {} option is only supported by XREADGROUP. You called XREAD instead."
_UNBALANCED = (
    "ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' must be specified."
)
_UNBALANCED_FOR_GROUP = (
    "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified."
)
_NEW_FOR_XREAD = (
    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option."
)
_NO_HISTORY_FOR_GROUP = (
    "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer"
    " by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty"
    " result set."
)
