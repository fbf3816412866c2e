"""The commands that read indexes. Those about documents ask all shards."""

from __future__ import annotations

from shoal.node.modules.search.aggregating import Aggregation
from shoal.node.modules.search.catalog import Catalog
from shoal.node.modules.search.definition import TAG
from shoal.node.modules.search.info import info_part, merge_info
from shoal.node.modules.search.matching import key_test
from shoal.node.modules.search.query.explain import explain
from shoal.node.modules.search.searching import Search
from shoal.node.modules.search.words import Words
from shoal.plugin import Answers, Call, CommandError, Reply, SetReply, ShardQuery


def ft_search(call: Call, name: bytes, *words: bytes) -> Reply:
    search = Search(call, name, words)
    return call.ask_shards(
        ShardQuery(
            (b"FT.SEARCH", name, *words), lambda: search.part(call), lambda parts: search.merge(call, parts)
        )
    )


def ft_aggregate(call: Call, name: bytes, *words: bytes) -> Reply:
    request = Aggregation(call, name, words)
    return call.ask_shards(
        ShardQuery(
            (b"FT.AGGREGATE", name, *words),
            lambda: request.part(call),
            lambda parts: request.merge(call, parts),
        )
    )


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

    return call.ask_shards(ShardQuery((b"FT.PROFILE", name, *arguments), part, merge))


def ft_explaincli(call: Call, name: bytes, *words: bytes) -> list[bytes]:
    search = Search(call, name, words)
    language = None if search.options.is_verbatim else search.options.language or search.definition.language
    return [*explain(search.root, language), b""]


def ft_explain(call: Call, name: bytes, *words: bytes) -> Reply:
    return b"\n".join(ft_explaincli(call, name, *words))


def ft_list(call: Call) -> Reply:
    return SetReply(list(call.module_data(Catalog).entries))


def ft_info(call: Call, name: bytes) -> Reply:
    entry = call.module_data(Catalog).find(name)
    if entry is None:
        raise CommandError("Unknown index name")
    definition = entry.definition
    return call.ask_shards(
        ShardQuery(
            (b"FT.INFO", name),
            lambda: info_part(call, entry),
            lambda parts: merge_info(call, definition, parts),
        )
    )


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

    return call.ask_shards(ShardQuery((b"FT.TAGVALS", name, field), part, merge))
