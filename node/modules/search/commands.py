"""The commands that read indexes. Those about documents ask all shards."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from shoal.node.modules.search.aggregating import Aggregation
from shoal.node.modules.search.catalog import Catalog
from shoal.node.modules.search.cluster.queries import ask_shards, check_caught_up, check_version
from shoal.node.modules.search.definition import TAG
from shoal.node.modules.search.info import info_part, merge_info
from shoal.node.modules.search.matching import key_test
from shoal.node.modules.search.query.explain import explain
from shoal.node.modules.search.searching import Search
from shoal.node.modules.search.words import Words
from shoal.plugin import Answers, Call, CommandError, Reply, SetReply


def ft_search(call: Call, name: bytes, *words: bytes) -> Reply:
    return _ask(call, Search(call, name, words), (b"FT.SEARCH", *words))


def ft_aggregate(call: Call, name: bytes, *words: bytes) -> Reply:
    return _ask(call, Aggregation(call, name, words), (b"FT.AGGREGATE", *words))


def _ask(call: Call, request: Search | Aggregation, command: Sequence[bytes]) -> Reply:
    part, merge = partial(request.part, call), partial(request.merge, call)
    return ask_shards(call, request.entry, command, part, merge, request.options)


def ft_profile(call: Call, name: bytes, *arguments: bytes) -> Reply:
    """Times are in milliseconds."""
    words, clock = Words(arguments), call.clock_ns
    kind = words.keyword()
    if kind not in (b"SEARCH", b"AGGREGATE"):
        raise CommandError("No `SEARCH` or `AGGREGATE` provided")
    words.skip(b"LIMITED")
    if not words.skip(b"QUERY"):
        raise CommandError("The QUERY keyword is expected")
    started_ns = clock()
    request = (Search if kind == b"SEARCH" else Aggregation)(call, name, arguments[words.position :])
    parsing_ms = (clock() - started_ns) / 1e6

    def part() -> list[object]:
        start_ns = clock()
        found = request.part(call)
        total_ms = parsing_ms + (clock() - start_ns) / 1e6
        return [found, {b"Total profile time": total_ms, b"Parsing time": parsing_ms, b"Matches": found[0]}]

    def merge(answers: Answers) -> Reply:
        results = request.merge(call, [found for found, _ in answers])
        coordinator = {b"Total Coordinator time": (clock() - started_ns) / 1e6}
        profile: Reply = {b"Shards": [times for _, times in answers], b"Coordinator": coordinator}
        return {b"Results": results, b"Profile": profile} if call.protocol == 3 else [results, profile]

    return ask_shards(call, request.entry, (b"FT.PROFILE", *arguments), part, merge, request.options)


def ft_explaincli(call: Call, name: bytes, *words: bytes) -> list[bytes]:
    search = Search(call, name, words)
    language = None if search.options.is_verbatim else search.options.language or search.definition.language
    return [*explain(search.root, language), b""]


def ft_explain(call: Call, name: bytes, *words: bytes) -> Reply:
    return b"\n".join(ft_explaincli(call, name, *words))


def ft_list(call: Call) -> Reply:
    return SetReply(list(call.module_data(Catalog).entries))


def ft_definitions(call: Call) -> Reply:
    return [list(command) for command in call.module_data(Catalog).commands()]


def ft_info(call: Call, name: bytes) -> Reply:
    entry = call.module_data(Catalog).find(name)
    if entry is None:
        raise CommandError("Unknown index name")
    part, merge = partial(info_part, call, entry), partial(merge_info, call, entry.definition)
    return ask_shards(call, entry, (b"FT.INFO",), part, merge)


def ft_tagvals(call: Call, name: bytes, field: bytes) -> Reply:
    entry = call.module_data(Catalog).find(name)
    if entry is None:
        raise CommandError("Unknown Index name")
    if field not in entry.definition.by_name:
        raise CommandError("No such field")
    if entry.definition.by_name[field].kind != TAG:
        raise CommandError("Not a tag field")

    def part() -> list[bytes]:
        index, is_visible = call.db.index_of(entry), key_test(call)
        if field not in index.tags:
            return []
        postings = index.tags[field].postings
        if is_visible is None:
            return list(postings.terms)
        return [
            tag for tag in postings.terms if any(is_visible(index.keys[id_]) for id_ in postings.entries(tag))
        ]

    def merge(parts: Answers) -> Reply:
        return SetReply(sorted({tag for tags in parts for tag in tags}))

    return ask_shards(call, entry, (b"FT.TAGVALS", field), part, merge)


_ANY = range(1 << 32)
_FOR_SHARDS: dict[bytes, tuple[Callable[..., Reply], range]] = {
    b"FT.SEARCH": (ft_search, _ANY),
    b"FT.AGGREGATE": (ft_aggregate, _ANY),
    b"FT.PROFILE": (ft_profile, _ANY),
    b"FT.INFO": (ft_info, range(1)),
    b"FT.TAGVALS": (ft_tagvals, range(1, 2)),
}
"""Each with the numbers of arguments that may follow the index."""


def ft_shard(call: Call, *arguments: bytes) -> Reply:
    """Run one shard's part of a query that another node has taken."""
    words = Words(arguments)
    entry = check_version(call, words)
    name = words.choice("the command", list(_FOR_SHARDS))
    handler, counts = _FOR_SHARDS[name]
    if len(words) not in counts:
        raise CommandError("ERR wrong number of arguments for 'ft._shard' command")
    if name != b"FT.INFO":
        check_caught_up(call, entry)
    return handler(call, entry.definition.name, *arguments[words.position :])
