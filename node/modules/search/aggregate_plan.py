"""Plans an aggregation once for its options: which fields it loads, and which stages run on the shards.

A plan is cached with its options, under a key that has everything else from which it is made. It refers to
no index, document, synonym, user or database. So nothing has to invalidate it.
"""

from __future__ import annotations

from itertools import takewhile

from shoal.node.modules.search.aggregate_options import SCORE, AggregateOptions
from shoal.node.modules.search.aggregation.grouping import Group
from shoal.node.modules.search.aggregation.sorting import Arrange
from shoal.node.modules.search.declarations import MAX_AGGREGATE_RESULTS
from shoal.node.modules.search.options_cache import OptionsCache
from shoal.node.modules.search.rows.row_limits import limit_aggregation
from shoal.node.modules.search.schema.definition import Definition
from shoal.plugin import Call

ROW_SCORE = b"\0score"
"""The column of WITHSCORES."""
MAX_SHAPES = 64
MAX_PLANS_PER_SHAPE = 16
MAX_NAME_BYTES = 256
"""A query with longer names for its distances is planned each time."""

options_of = OptionsCache(AggregateOptions, MAX_SHAPES).get


class Plan:
    """An aggregation's options, resolved for one schema, and how its work is divided.

    Requests share it, so none may change it or run its stages. See `pipeline.instances`.
    """

    def __init__(self, options: AggregateOptions, is_ranked: bool) -> None:
        self.options = options
        self.score_names = [SCORE] * options.adds_scores + [ROW_SCORE] * options.with_scores
        row_stages = list(takewhile(lambda stage: not isinstance(stage, Group | Arrange), options.stages))
        following = next(iter(options.stages[len(row_stages) :]), None)
        self.feeds_groups = isinstance(following, Group)
        """Whether the first stage that needs several rows is a GROUPBY."""
        self.leading_count = 0 if is_ranked else len(row_stages)
        """How many stages each shard runs on its own rows."""
        is_sorted = isinstance(following, Arrange) and bool(following.keys)
        self.is_paged = options.cursor is not None and not (is_ranked or self.feeds_groups or is_sorted)
        """Whether a page needs only a part of the matches."""
        shows_order = following.needs_order if isinstance(following, Group) else not is_sorted
        self.needs_order = is_ranked or shows_order
        """Whether the documents must be read from the oldest on."""


def plan_for(
    call: Call, parsed: AggregateOptions, definition: Definition, distance_names: list[bytes], is_ranked: bool
) -> Plan:
    """Return the cached plan for these options and this schema, or make it.

    `distance_names` are the columns that the query's vector searches give. `is_ranked` says that the best
    matches are chosen across shards, as for KNN. Then no stage can run on the shards.
    """
    max_rows = MAX_AGGREGATE_RESULTS(call)
    key = (definition.fingerprint, max_rows, is_ranked, *distance_names)
    plan: Plan | None = parsed.plans.get(key)
    if plan is not None:
        return plan
    options = parsed.copied()
    provided = distance_names + [SCORE] * options.adds_scores
    limit_aggregation(max_rows, options)
    options.resolve(definition, provided)
    plan = Plan(options, is_ranked)
    if sum(map(len, distance_names)) <= MAX_NAME_BYTES:
        if len(parsed.plans) >= MAX_PLANS_PER_SHAPE:
            del parsed.plans[next(iter(parsed.plans))]
        parsed.plans[key] = plan
    return plan
