"""The options that FT.SEARCH and FT.AGGREGATE share."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from shoal.node.modules.search.extras import require_library
from shoal.node.modules.search.query.scoring import SCORERS, Bm25, Scorer
from shoal.node.modules.search.schema.definition import LANGUAGES
from shoal.node.modules.search.words import Words, shown, to_whole, unsupported
from shoal.plugin import CommandError

MAX_DIALECT = 4

Readers = Mapping[bytes, Callable[[Any, Words], None]]
"""For each keyword, the method that reads its arguments."""

_REFUSED_BY = {
    **dict.fromkeys((b"RETURN", b"HIGHLIGHT", b"SUMMARIZE"), "FT.AGGREGATE"),
    b"ADDSCORES": "FT.SEARCH",
}


@dataclass(slots=True, eq=False)
class Options:
    """The options that all kinds of query have. Each `read_` method parses the arguments of one keyword.

    A query reads many of these, and a slot is quicker to read than a default of the class.
    """

    dialect: int | None = None
    timeout_ms: int | None = None
    parameters: Mapping[bytes, bytes] = field(default_factory=dict)
    scorer: type[Scorer] = Bm25
    language: bytes | None = None
    expander: bytes = b"DEFAULT"
    is_verbatim: bool = False
    keeps_stop_words: bool = False
    slop: int = -1
    """How many other words may stand between those of the query, or -1 for any number."""
    in_order: bool = False
    allows_some_shards: bool = False
    needs_all_shards: bool = False
    """The default. It can be spelled out."""
    in_fields: frozenset[bytes] | None = None
    in_keys: Sequence[bytes] | None = None
    payload: bytes = b""
    """What the scorer HAMMING compares with."""

    def read(self, words: Words, readers: Readers, switches: Mapping[bytes, str]) -> None:
        """Read all words. `switches` names the attribute that each keyword without arguments turns on."""
        while keyword := words.keyword():
            if reader := readers.get(keyword):
                reader(self, words)
            elif keyword in switches:
                setattr(self, switches[keyword], True)
            elif keyword == b"EXPLAINSCORE":
                raise unsupported(keyword)
            elif keyword in _REFUSED_BY:
                raise CommandError(f"{keyword.decode()} is not supported on {_REFUSED_BY[keyword]}")
            else:
                word = shown(words.previous())
                position = words.position
                raise CommandError(f"Unknown argument `{word}` at position {position} for <main>")

    def read_dialect(self, words: Words) -> None:
        """Read the number after DIALECT, which must be from 1 to `MAX_DIALECT`."""
        if not words:
            raise CommandError("Need an argument for DIALECT")
        self.dialect = to_whole(words.take("DIALECT"))
        if not self.dialect or self.dialect > MAX_DIALECT:
            raise CommandError(f"DIALECT requires a non negative integer >=1 and <= {MAX_DIALECT}")

    def read_timeout(self, words: Words) -> None:
        """Read the milliseconds after TIMEOUT."""
        if not words:
            raise CommandError("Need argument for TIMEOUT")
        self.timeout_ms = to_whole(words.take("TIMEOUT"))
        if self.timeout_ms is None:
            raise CommandError("TIMEOUT requires a non negative integer")

    def read_parameters(self, words: Words) -> None:
        """Read the counted names and values of PARAMS."""
        pairs = words.counted("PARAMS")
        if self.parameters:
            raise CommandError("Multiple PARAMS are not allowed. Parameters can be defined only once")
        if not pairs or len(pairs) % 2:
            raise CommandError("Parameters must be specified in PARAM VALUE pairs")
        self.parameters = parameters = {}
        for name, value in zip(pairs[::2], pairs[1::2], strict=True):
            if name in parameters:
                raise CommandError(f"Duplicate parameter `{shown(name)}`")
            parameters[name] = value

    def read_scorer(self, words: Words) -> None:
        """Read the name after SCORER. One that only Redis has gets another error than an unknown one."""
        name = words.take("SCORER")
        if name not in SCORERS:
            is_known = name == b"BM25STD.NORM"
            raise unsupported(name) if is_known else CommandError(f"No such scorer {shown(name)}")
        self.scorer = SCORERS[name]

    def read_language(self, words: Words) -> None:
        self.language = words.take("LANGUAGE").lower()
        if self.language not in LANGUAGES:
            raise CommandError("No such language")
        require_library(self.language)

    def read_expander(self, words: Words) -> None:
        self.expander = words.take("EXPANDER")

    def read_payload(self, words: Words) -> None:
        self.payload = words.take("PAYLOAD")

    def read_slop(self, words: Words) -> None:
        self.slop = -1 if words.skip(b"-1") else words.count("SLOP")

    def read_in_fields(self, words: Words) -> None:
        """Read the counted fields of INFIELDS. With a count of 0, all fields are searched."""
        self.in_fields = frozenset(words.counted("INFIELDS")) or None

    def read_in_keys(self, words: Words) -> None:
        self.in_keys = words.counted("INKEYS")


COMMON_READERS: Readers = {
    b"DIALECT": Options.read_dialect,
    b"TIMEOUT": Options.read_timeout,
    b"PARAMS": Options.read_parameters,
    b"SCORER": Options.read_scorer,
    b"LANGUAGE": Options.read_language,
    b"EXPANDER": Options.read_expander,
    b"PAYLOAD": Options.read_payload,
    b"SLOP": Options.read_slop,
    b"INFIELDS": Options.read_in_fields,
    b"INKEYS": Options.read_in_keys,
}
COMMON_SWITCHES = {
    b"VERBATIM": "is_verbatim",
    b"NOSTOPWORDS": "keeps_stop_words",
    b"INORDER": "in_order",
    b"SOMESHARDS": "allows_some_shards",
    b"ALLSHARDS": "needs_all_shards",
}


def read_limit(words: Words) -> tuple[int, int]:
    """Read the arguments of LIMIT, and return the offset and the count."""
    if len(words) < 2:
        raise CommandError("LIMIT requires two arguments")
    offset = to_whole(words.take("LIMIT"))
    count = to_whole(words.take("LIMIT"))
    if offset is None or count is None:
        raise CommandError("LIMIT needs two numeric arguments")
    return offset, count


def read_aliased(words: Words, option: str) -> list[tuple[bytes, bytes]]:
    """Read a counted list of `path [AS name]`. Returns each path and name. The first of a name wins."""
    paths = words.counted(option)
    result = list[tuple[bytes, bytes]]()
    remaining = iter(paths)
    for path in remaining:
        if not result or path not in (b"AS", b"as", b"As", b"aS"):
            result.append((path, path))
        elif (name := next(remaining, None)) is None:
            raise CommandError(f"{option} path AS name - must be accompanied with NAME")
        else:
            result[-1] = result[-1][0], name
    firsts: dict[bytes, tuple[bytes, bytes]] = {}
    for pair in result:
        firsts.setdefault(pair[1], pair)
    return list(firsts.values())
