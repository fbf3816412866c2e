"""The commands that read indexes. Those about documents ask all shards.

`ask_shards` (`cluster/queries.py`) takes a `part`, which computes one node's answer, and a `merge`, which
makes the reply from all answers. An `entry` is an index's item in the catalog (`schema/catalog.py`).
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from shoal.node.modules.search.aggregating import Aggregation
from shoal.node.modules.search.cluster.parts import PART, answer_in_steps
from shoal.node.modules.search.cluster.queries import ask_shards, check_caught_up, check_version
from shoal.node.modules.search.hybrid.running import Hybrid, answer_hybrid
from shoal.node.modules.search.info import info_part, merge_info
from shoal.node.modules.search.pausing import with_pauses
from shoal.node.modules.search.profiling import ProfiledAggregation, answer_profiled, profile_search
from shoal.node.modules.search.query.explain import Explainer
from shoal.node.modules.search.rows.paging import Pager
from shoal.node.modules.search.schema.catalog import (
    Catalog,
    check_built,
    inherits_indexes,
    is_spread,
    named_entry,
)
from shoal.node.modules.search.schema.definition import TAG
from shoal.node.modules.search.searching import Search
from shoal.node.modules.search.spelling.checking import ft_spellcheck
from shoal.node.modules.search.visibility import Visibility
from shoal.node.modules.search.words import Words
from shoal.plugin import Answers, Budget, Call, CommandError, Reply, SetReply

_STAGES = frozenset((b"LOAD", b"APPLY", b"GROUPBY"))
"""With one of these, FT.EXPLAIN reports the errors of an aggregation."""


def ft_search(call: Call, name: bytes, *words: bytes) -> Reply:
    """Run FT.SEARCH. If that takes long, `with_pauses` serves other clients and calls `_attempt` again."""
    return with_pauses(call, partial(Search, call, name, words), _attempt)


def _attempt(call: Call, search: Search) -> Reply:
    """Answer a parsed search, from this node alone or from all shards."""
    if not is_spread(call):
        return search.answer(call)
    part = partial(search.part, call)
    merge = partial(search.merge, call)
    command = (b"FT.SEARCH", *search.words)
    return ask_shards(call, search.entry, command, part, merge, search.options, search.timeout_ms)


def ft_aggregate(call: Call, name: bytes, *words: bytes) -> Reply:
    return call.run_in_steps(Pager(Aggregation(call, name, words)).read(call))


def ft_explaincli(call: Call, name: bytes, *words: bytes) -> list[bytes]:
    """Return the lines that show a query's tree. The options may be those of a search or an aggregation."""
    search: Search | Aggregation
    try:
        search = Search(call, name, words)
    except CommandError as error:
        try:
            search = Aggregation(call, name, words)
        except CommandError:
            if _STAGES.isdisjoint(map(bytes.upper, words[1:])):
                raise error from None
            raise
    explainer = Explainer(call.db.index_of(search.entry), search.options, search.dialect, search.check)
    # With the empty last line, FT.EXPLAIN's text ends in a newline.
    return [*explainer.lines(search.root), b""]


def ft_explain(call: Call, name: bytes, *words: bytes) -> Reply:
    return b"\n".join(ft_explaincli(call, name, *words))


def ft_list(call: Call) -> Reply:
    """Return the names of the indexes. A database that lives on one shard and has none lists database 0's."""
    catalog = call.shared_data(Catalog) if inherits_indexes(call) else call.module_data(Catalog)
    return SetReply(list(catalog.entries))


def ft_info(call: Call, name: bytes) -> Reply:
    entry = named_entry(call, name, "Unknown index name")
    part = partial(info_part, call, entry)
    merge = partial(merge_info, call, entry.definition)
    return ask_shards(call, entry, (b"FT.INFO",), part, merge)


def ft_tagvals(call: Call, name: bytes, field: bytes) -> Reply:
    """Return the distinct tags of a field, from all shards."""
    entry = named_entry(call, name)
    if field not in entry.definition.by_name:
        raise CommandError("No such field")
    if entry.definition.by_name[field].kind != TAG:
        raise CommandError("Not a tag field")
    check_built(call, entry)

    def part() -> list[bytes]:
        """Return this node's tags that some visible document has in a field that has not expired."""
        index = call.db.index_of(entry)
        visibility = Visibility(call, call.db, index, Budget())
        if field not in index.tags:
            return []
        postings = index.tags[field].postings
        if not visibility.hides_some and field not in index.expiries.counts:
            return list(postings.terms)

        def is_shown(tag: bytes) -> bool:
            ids = postings.entries(tag)
            if field in index.expiries.counts:
                ids = ids[~index.expiries.ended(field, ids, call.now_ms)]
            return any(visibility.shows(index.keys[id_]) for id_ in ids)

        return list(filter(is_shown, postings.terms))

    def merge(parts: Answers) -> Reply:
        return SetReply(sorted({tag for tags in parts for tag in tags}))

    return ask_shards(call, entry, (b"FT.TAGVALS", field), part, merge)


_ANY = range(1 << 32)
_FOR_SHARDS: dict[bytes, tuple[Callable[..., Reply], range]] = {
    b"FT.SEARCH": (ft_search, _ANY),
    PART: (answer_in_steps, _ANY),
    Hybrid.part: (answer_hybrid, _ANY),
    b"FT.PROFILE": (profile_search, _ANY),
    ProfiledAggregation.part: (answer_profiled, _ANY),
    b"FT.INFO": (ft_info, range(1)),
    b"FT.TAGVALS": (ft_tagvals, range(1, 2)),
    b"FT.SPELLCHECK": (ft_spellcheck, _ANY[1:]),
}
"""Each with the numbers of arguments that may follow the index."""


def ft_shard(call: Call, *arguments: bytes) -> Reply:
    """Run FT._SHARD: this shard's part of a query that a client has sent to another node.

    The arguments are the index's name and version, the command, and its arguments after the index. A shard
    that is still building an index which it got late refuses all but FT.INFO, which reports that progress.
    """
    words = Words(arguments)
    entry = check_version(call, words)
    name = words.choice("the command", list(_FOR_SHARDS))
    handler, counts = _FOR_SHARDS[name]
    if len(words) not in counts:
        raise CommandError("ERR wrong number of arguments for 'ft._shard' command")
    if name != b"FT.INFO":
        check_caught_up(call, entry)
    rest = arguments[words.position :]

    def parse() -> Search:
        """Check the version and parse the search. Runs again if the index is replaced during a pause."""
        check_caught_up(call, check_version(call, Words(arguments)))
        return Search(call, entry.definition.name, rest)

    if handler is ft_search:
        return with_pauses(call, parse, _attempt)
    return handler(call, entry.definition.name, *rest)
