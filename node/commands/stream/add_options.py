"""The id and trim options of XADD and XTRIM, and the form in which they are propagated.

An id is one integer: the milliseconds above a 64-bit sequence number. A `policy` is KEEPREF, DELREF or ACKED,
and says what a trim does about the pending entries of groups. A `producer` and a `message` are the `pid` and
the `iid` of an idempotent XADD.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from shoal.node.commands.call import Call
from shoal.node.commands.options import SYNTAX_ERROR
from shoal.node.commands.spec import Arg, block, one_of, token
from shoal.node.commands.stream.references import KEEPREF, POLICIES
from shoal.node.dataset.algorithms.numbers import require_integer
from shoal.node.dataset.types.stream_append import NodeLimits
from shoal.node.dataset.types.stream_ids import (
    SEQUENCE_BITS,
    SEQUENCE_MAX,
    format_id,
    make_id,
    next_id,
    parse_strict_id,
)
from shoal.node.dataset.types.streams import Stream, Trim
from shoal.node.resp.replies import CommandError
from shoal.support.lazy_dataclasses import dataclass

# --- the id of a new entry -----------------------------------------------------------------------------

_TOO_SMALL = "ERR The ID specified in XADD is equal or smaller than the target stream top item"


class NewId(NamedTuple):
    """The requested id: `ms-seq`, `ms-*` (no sequence) or `*` (neither)."""

    milliseconds: int | None = None
    sequence: int | None = None

    def following(self, last_id: int, now_ms: int) -> int:
        """Fill in the missing parts. Raises CommandError unless the id is greater than `last_id`."""
        automatic, _ = next_id(last_id, now_ms)  # for any id, this raises if the stream has used the last one
        if self.milliseconds is None:
            return automatic
        if self.sequence is not None:
            new_id = make_id(self.milliseconds, self.sequence)
        elif self.milliseconds == last_id >> SEQUENCE_BITS and last_id & SEQUENCE_MAX < SEQUENCE_MAX:
            new_id = last_id + 1
        else:
            new_id = make_id(self.milliseconds, 0)
        if new_id <= last_id:
            # A conflict is due to the stored data, not the command, so it does not stop an AOF's load.
            raise CommandError(_TOO_SMALL, is_conflict=True)
        return new_id


AUTOMATIC = NewId()


def parse_new_id(text: bytes) -> NewId:
    """Parse the id of XADD: `*`, `ms-*`, `ms` or `ms-seq`."""
    if text == b"*":
        return AUTOMATIC
    milliseconds, _, sequence = text.partition(b"-")
    if sequence == b"*":
        return NewId(parse_strict_id(milliseconds) >> SEQUENCE_BITS)
    entry_id = parse_strict_id(text)
    return NewId(entry_id >> SEQUENCE_BITS, entry_id & SEQUENCE_MAX)


# --- trimming ------------------------------------------------------------------------------------------

NODES_TRIMMED_AT_ONCE = 100
"""How many full nodes an approximate trim drops at most, unless LIMIT says otherwise."""
ENTRIES_TRIMMED_AT_ONCE = 10_000
"""The default limit if nodes have no entry limit."""
MOST_TRIMMED_AT_ONCE = 1_000_000

_PRODUCER_OPERANDS = {b"IDMP": 2, b"IDMPAUTO": 1}
_BOTH_STRATEGIES = "ERR syntax error, MAXLEN and MINID options at the same time are not compatible"


def default_limit(nodes: NodeLimits) -> int:
    """How many entries an approximate trim drops at most."""
    return min(NODES_TRIMMED_AT_ONCE * nodes.max_entries or ENTRIES_TRIMMED_AT_ONCE, MOST_TRIMMED_AT_ONCE)


def trim_args(*more: Arg, optional: bool) -> Arg:
    """`MAXLEN | MINID [= | ~] threshold [LIMIT count]` as COMMAND DOCS shows it."""
    return block(
        "trim",
        one_of("strategy", token("MAXLEN"), Arg("minid", "pure-token", token="MINID", since="6.2.0")),
        one_of(
            "operator",
            Arg("equal", "pure-token", token="="),
            Arg("approximately", "pure-token", token="~"),
            optional=True,
        ),
        Arg("threshold"),
        Arg("count", "integer", token="LIMIT", optional=True, since="6.2.0"),
        *more,
        optional=optional,
    )


@dataclass(slots=True)
class TrimOptions:
    """The trim options of XADD or XTRIM, and their positions among the arguments."""

    strategy: bytes | None = None
    approximate: bool = False
    max_length: int = 0
    min_id: int = 0
    limit: int | None = None
    threshold_at: int = 0
    """The position of the threshold. The operator precedes it."""
    policy: bytes = KEEPREF
    newer_at: tuple[int, ...] = ()
    """The positions of options that Redis 7.0 lacks. They are not propagated."""
    create: bool = True
    """False after NOMKSTREAM."""
    producer: bytes = b""
    message: bytes = b""
    """The operands of IDMP. IDMPAUTO has only the first."""
    size: int = 0
    """The number of arguments that the options take up."""

    def trim(self, call: Call) -> Trim | None:
        """Return the trim to apply, if any. Raises CommandError for LIMIT without `~`.

        A replayed command has no limit: the primary applied its own and sent the exact result.
        """
        if self.strategy is None and self.limit is None:
            return None
        limit = self.limit or 0
        if call.is_replaying:
            limit = 0
        elif self.limit is not None and not self.approximate:
            raise CommandError("ERR syntax error, LIMIT cannot be used without the special ~ option")
        elif self.limit is None and self.approximate:
            limit = default_limit(call.encoding_limits.stream_nodes)
        by_length = self.max_length if self.strategy == b"MAXLEN" else None
        return Trim(by_length, self.min_id, self.approximate, limit)

    def rewritten(self, words: Sequence[bytes], stream: Stream) -> list[bytes]:
        """Return the options to propagate. The trim becomes exact, as a replica's nodes may differ."""
        exact = list(words)
        if self.approximate:
            exact[self.threshold_at - 1] = b"="
            by_length = self.strategy == b"MAXLEN"
            exact[self.threshold_at] = b"%d" % len(stream) if by_length else format_id(stream.trimmed_to)
        for position in reversed(self.newer_at):
            del exact[position]
        return exact


def parse_trim_options(words: Sequence[bytes], *, for_xadd: bool) -> TrimOptions:
    """Parse the options before XADD's id, or all arguments of XTRIM."""
    options = TrimOptions()
    position = 0
    has_policy = False
    while position < len(words):
        word = words[position].upper()
        has_more = position + 1 < len(words)
        if word in (b"MAXLEN", b"MINID") and has_more:
            position = _parse_strategy(options, words, position)
        elif word == b"LIMIT" and has_more:
            position += 1
            options.limit = require_integer(words[position])
            if options.limit < 0:
                raise CommandError("ERR The LIMIT argument must be >= 0.")
        elif word in POLICIES and not has_policy:
            options.policy = word
            has_policy = True
            options.newer_at += (position,)
        elif word == b"NOMKSTREAM" and for_xadd:
            options.create = False
        elif for_xadd and word in _PRODUCER_OPERANDS and position + _PRODUCER_OPERANDS[word] < len(words):
            _parse_producer(options, word, *words[position + 1 : position + 1 + _PRODUCER_OPERANDS[word]])
            position += _PRODUCER_OPERANDS[word]
        elif for_xadd:
            break
        else:
            raise CommandError(SYNTAX_ERROR)
        position += 1
    options.size = position
    return options


NO_TRIMMING = TrimOptions()


def check_trim_strategy(options: TrimOptions, *, needed: bool) -> None:
    """Raise CommandError if MAXLEN or MINID is missing although LIMIT is given or one is `needed`."""
    if options.limit and options.strategy is None:
        raise CommandError("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy")
    if needed and options.strategy is None:
        raise CommandError("ERR syntax error, XTRIM must be called with a trimming strategy")


def _parse_producer(options: TrimOptions, option: bytes, name: bytes, message: bytes | None = None) -> None:
    """Check and store the operands of IDMP, or of IDMPAUTO, which has no `message`."""
    if options.producer:
        raise CommandError("ERR syntax error, IDMP/IDMPAUTO specified multiple times")
    if not name or message == b"":
        missing = b"idempotent" if name else b"producer"
        raise CommandError(b"ERR syntax error, %b requires a non-empty %b ID" % (option, missing))
    options.producer = name
    options.message = message or b""


def _parse_strategy(options: TrimOptions, args: Sequence[bytes], position: int) -> int:
    """Parse `MAXLEN [= | ~] count` or `MINID [= | ~] id`. Returns the position of the threshold."""
    if options.strategy is not None:
        raise CommandError(_BOTH_STRATEGIES)
    strategy = args[position].upper()
    position += 1
    options.approximate = args[position] == b"~" and position + 1 < len(args)
    if args[position] in (b"~", b"=") and position + 1 < len(args):
        position += 1
    if strategy == b"MINID":
        options.min_id = parse_strict_id(args[position])
    else:
        options.max_length = require_integer(args[position])
        if options.max_length < 0:
            raise CommandError("ERR The MAXLEN argument must be >= 0.")
    options.strategy = strategy
    options.threshold_at = position
    return position
