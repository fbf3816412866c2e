"""`python -m tests.bench.planner`: how long the tool takes to plan a move, and how good the plan is.

It needs no nodes. The cluster starts with equal ranges, and gains or drains one shard.
"""

from __future__ import annotations

import time
from argparse import ArgumentParser
from dataclasses import replace
from random import Random

from shoal.cli.planning.planner import plan_slots
from tests.cli.slots.plans import SHAPES, after, costs_of, even_cluster, fullest, range_count, with_weight


def main() -> None:
    parser = ArgumentParser(description=__doc__)
    parser.add_argument("--shards", type=int, default=100)
    shards = parser.parse_args().shards
    print("costs  change  CPU s  ranges  fullest shard, to a lower bound")
    for shape in ("slots", *SHAPES):
        costs = None if shape == "slots" else costs_of(shape, Random(0))
        cluster = even_cluster(shards, costs)
        if costs:
            cluster = replace(cluster, sizes=costs, free=dict.fromkeys(cluster.slots, sum(costs.values())))
        for change, request in (
            ("add", with_weight(cluster, "new", 1)),
            ("drain", with_weight(cluster, "s0", 0)),
        ):
            started = time.process_time()
            plan = plan_slots(request)
            seconds = time.process_time() - started
            result = after(request, plan)
            each = list(costs.values()) if costs else [1] * sum(map(len, request.slots.values()))
            bound = max(*each, sum(each) / sum(request.weights.values()))
            ratio = fullest(result) / bound
            print(f"{shape:5}  {change:6}  {seconds:5.2f}  {range_count(result):6}  {ratio:.3f}")


if __name__ == "__main__":
    main()
