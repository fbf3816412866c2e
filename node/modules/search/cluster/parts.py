"""A shard's part of an aggregation that another node has taken."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from shoal.node.modules.search.aggregate_options import KEY
from shoal.node.modules.search.aggregating import Aggregation
from shoal.node.modules.search.aggregation.batches import Batch, Stream, values_of
from shoal.node.modules.search.aggregation.output import Output, spliced
from shoal.node.modules.search.aggregation.pipeline import total_after
from shoal.node.modules.search.cluster.queries import ask_shards
from shoal.node.modules.search.cluster.rows import Answer, FormerAnswer, former_rows, packed
from shoal.plugin import Call, Reply, Steps

PART = Aggregation.part

_KEYS = b"\0key"
_ROW_BYTES = 400


def answer_in_steps(call: Call, name: bytes, *words: bytes, kind: type[Aggregation] = Aggregation) -> Reply:
    """The reply names the slots that this shard has at the matching. The steps then fill in its answer."""
    query, answers = kind(call, name, words), list[list[Any]]()

    def part() -> list[Any]:
        answers.append([])
        return answers[0]

    reply = ask_shards(call, query.entry, (kind.part, *words), part, list, query.options)
    return call.run_in_steps(_filled(query, answers[0], reply)) if answers else reply


def _filled(query: Aggregation, answer: list[Any], reply: Reply) -> Steps:
    try:
        answer += yield from query.pull(_answer(query))
    finally:
        query.close()
    return spliced(reply, 3)


def _answer(query: Aggregation) -> Stream:
    batches, keys, count, set_aside = Output(3, query.budget), Output(3, query.budget), 0, list[bytes]()
    for batch in query.shard_rows(set_aside):
        if type(batch) is Batch:
            query.budget.spend(batch.work)
            yield from batches.write(packed(batch))
            count += 1
        yield None
    yield from keys.write(set_aside)
    total = total_after(query.leading, query.found)
    yield Answer(total, query.first_key, keys.take(), query.profile(), batches.take_array(count))


def former_part(query: Aggregation) -> list[Any]:
    """It cannot name keys for another round, so it has no pauses."""
    query.options = query.options.copied()
    query.options.loads[_KEYS] = KEY
    rows, serials, keys = list[dict[bytes, Any]](), list[int](), list[Any]()
    try:
        for batch in query.former_rows():
            if type(batch) is Batch:
                query.budget.hold(size := batch.size() + _ROW_BYTES * len(batch))
                query.budget.spend(len(batch) * len(batch.columns), size)
                keys += values_of(batch.columns.pop(_KEYS))
                serials += batch.ranks.tolist()
                rows += former_rows(batch)
        return list(FormerAnswer(query.found, rows, serials, keys))
    finally:
        query.close()


def answer_at_once(call: Call, name: bytes, *words: bytes) -> Reply:
    query = Aggregation(call, name, words)
    command: Sequence[bytes] = b"FT.AGGREGATE", *words
    return ask_shards(call, query.entry, command, lambda: former_part(query), list, query.options)
