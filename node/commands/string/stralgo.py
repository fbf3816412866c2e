"""STRALGO, which LCS replaced in Redis 7.0. A node has it only while it emulates Redis 6.2."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.node.commands.call import Call
from shoal.node.commands.options import SYNTAX_ERROR
from shoal.node.commands.origins import Origin
from shoal.node.commands.registry import command
from shoal.node.commands.spec import NOWHERE_FIXED, Arg, Flag, KeySpec, KeyUse, RunsOn, token
from shoal.node.commands.string.ranges import compare_strings, read_both
from shoal.node.resp.replies import CommandError, Reply

_SOURCES = (b"KEYS", b"STRINGS")


def _find_source(words: Sequence[bytes]) -> int | None:
    """Return the position of the first KEYS or STRINGS that two more words follow."""
    return next((at for at, word in enumerate(words[:-2]) if word.upper() in _SOURCES), None)


def _key_positions(argv: Sequence[bytes]) -> list[int]:
    """Locate the two keys after KEYS. With STRINGS, the command has none."""
    position = _find_source(argv)
    if position is None or argv[position].upper() != b"KEYS":
        return []
    return [position + 1, position + 2]


@command(
    "STRALGO",
    arity=-2,
    flags=Flag.READONLY,
    group="string",
    since="6.0.0",
    origin=Origin(is_opt_in=True, removed_in="7.0.0"),
    complexity="O(N*M) for strings of N and M bytes.",
    summary="Returns the longest common subsequence of two keys or two given strings.",
    keys=(KeySpec(KeyUse.RO | KeyUse.ACCESS, NOWHERE_FIXED, search=_key_positions),),
    arguments=(token("LCS"), Arg("argument", multiple=True)),
    permission_of="lcs",
    runs_on=RunsOn.ANY_SHARD,
)
def stralgo(call: Call, algorithm: bytes, *words: bytes) -> Reply:
    if algorithm.upper() != b"LCS":
        raise CommandError(SYNTAX_ERROR)
    position = _find_source(words)
    if position is None:
        raise CommandError("ERR Please specify two strings: STRINGS or KEYS options are mandatory")
    source, first, second = words[position : position + 3]
    options = (*words[:position], *words[position + 3 :])
    if _find_source(options) is not None:
        raise CommandError("ERR Either use STRINGS or KEYS")
    if source.upper() == b"KEYS":
        return compare_strings(call, *read_both(call, first, second), options)
    return compare_strings(call, first, second, options)
