"""Computes one shard's share of an FT.AGGREGATE for the node that the client has asked.

The answer has this shard's rows, and the keys that it has *set aside*: matches that changed before they were
read, or did not fit a cursor's page. The other node asks for those again (`rows/reading.py`).
"""

from __future__ import annotations

from typing import Any

from shoal.node.modules.search.aggregating import Aggregation
from shoal.node.modules.search.aggregation.batches import Batch, Stream
from shoal.node.modules.search.aggregation.output import Output, spliced
from shoal.node.modules.search.aggregation.pipeline import total_after
from shoal.node.modules.search.cluster.queries import ask_shards
from shoal.node.modules.search.cluster.rows import Answer, packed
from shoal.plugin import Call, Reply, Steps

PART = Aggregation.part


def answer_in_steps(call: Call, name: bytes, *words: bytes, kind: type[Aggregation] = Aggregation) -> Reply:
    """Run this shard's part of an aggregation, with pauses.

    `ask_shards` builds the reply at once around an empty answer, so that it names the slots that this shard
    has at the matching. The steps then fill that answer in. A shard that answers for no slots skips `part`,
    and so runs nothing. `kind` is the class of the query, which differs for FT.HYBRID and FT.PROFILE.
    """
    query = kind(call, name, words)
    answers = list[list[Any]]()

    def part() -> list[Any]:
        answers.append([])
        return answers[0]

    reply = ask_shards(call, query.entry, (kind.part, *words), part, list, query.options)
    return call.run_in_steps(_filled(query, answers[0], reply)) if answers else reply


def _filled(query: Aggregation, answer: list[Any], reply: Reply) -> Steps:
    """Run the query, put its results into `answer`, which is part of `reply`, and return that in RESP3."""
    try:
        answer += yield from query.pull(_answer(query))
    finally:
        query.close()
    return spliced(reply, 3)


def _answer(query: Aggregation) -> Stream:
    """Encode this shard's rows with pauses, and then yield the `Answer` that has them."""
    batches = Output(3, query.budget)
    keys = Output(3, query.budget)
    count = 0
    set_aside = list[bytes]()
    for batch in query.shard_rows(set_aside):
        if type(batch) is Batch:
            query.budget.spend(batch.work)
            yield from batches.write(packed(batch))
            count += 1
        yield None
    yield from keys.write(set_aside)
    total = total_after(query.leading, query.found)
    yield Answer(total, query.first_key, keys.take(), query.profile(), batches.take_array(count))
