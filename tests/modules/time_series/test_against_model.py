"""NaN and several aggregators, against a plain model. The oracle's module has neither."""

from __future__ import annotations

from math import isnan, nan
from random import Random
from statistics import fmean, pvariance

import pytest

from shoal.type_kit.nodes import Node, rest_of
from tests.differential.twin import Ours
from tests.modules.harness import ask
from tests.sim.nodes.cluster import Cluster

REDUCERS = {
    "min": min, "max": max, "sum": sum, "avg": fmean, "var.p": pvariance, "count": len, "countnan": len,
    "countall": len, "range": lambda values: max(values) - min(values),
}  # fmt: skip
AGGREGATORS = REDUCERS | {"first": lambda values: values[0], "last": lambda values: values[-1]}


def taken(name, values):
    return [value for value in values if name == "countall" or isnan(value) == (name == "countnan")]


def model(samples, names, *, is_reversed=False, reports_empty=False):
    rows, times = [], sorted(samples, reverse=is_reversed)
    for start in sorted(range(min(times) // 10 * 10, max(times) + 1, 10), reverse=is_reversed):
        values, row = [samples[time] for time in times if start <= time < start + 10], [start]
        for name in names:
            if some := taken(name, values):
                row.append(AGGREGATORS[name](some))
            elif name == "last" and rows:
                row.append(rows[-1][len(row)])
            else:
                row.append(0 if name.startswith(("sum", "count")) else nan)
        if reports_empty or any(taken(name, values) for name in names):
            rows.append(row)
    return close_to(rows)


def close_to(rows):
    return [pytest.approx(row, nan_ok=True, abs=1e-9) for row in rows]


def add_any(node, rng, key, samples, time):
    value, policy = rng.choice([nan, rng.randrange(9)]), rng.choice(["first", "last", "min", "max", "sum"])
    command = ("TS.ADD", key, time, value, "ON_DUPLICATE", policy, "LABELS", "kind", "x")
    numbers = taken(policy, [samples.get(time, nan), value])
    if time in samples and len(numbers) == 1 and policy in REDUCERS:
        with pytest.raises(AssertionError, match="value is NaN"):
            node(*command)
    else:
        node(*command)
        samples[time] = AGGREGATORS[policy](numbers) if numbers else nan


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_ranges_and_reducers(seed):
    node, rng, series = Node(1), Random(seed), {"a": {}, "b": {}}
    for key in "ab" * 25:
        add_any(node, rng, key, series[key], 3 * rng.randrange(40))
    for _ in range(30):
        names, count = rng.choices(list(AGGREGATORS), k=rng.randint(1, 4)), rng.choice([1, 4, 99])
        name, empty = rng.choice(["RANGE", "REVRANGE"]), rng.choice([(), ("EMPTY",)])
        options = ("-", "+", "COUNT", count, "AGGREGATION", ",".join(names), 10, *empty)
        rows = model(series["a"], names, is_reversed=name != "RANGE", reports_empty=bool(empty))[:count]
        assert node(f"TS.{name}", "a", *options) == rows, options
        facts = {b"aggregators": [each.encode() for each in names]}
        assert node(f"TS.M{name}", *options, "FILTER", "kind=x")[b"a"] == [{}, facts, rows]
    for name, reduce in REDUCERS.items():
        rows = []
        for time in sorted(series["a"] | series["b"]):
            values = taken(name, [samples[time] for samples in series.values() if time in samples])
            rows.append([time, reduce(values) if values or name == "countnan" else nan])
        groups = node("TS.MRANGE", "-", "+", "FILTER", "kind=x", "GROUPBY", "kind", "REDUCE", name)
        assert groups[b"kind=x"][-1] == close_to(rows), name


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_rules_with_late_samples_deletions_and_a_restart(seed):
    node, rng, samples = Node(1), Random(seed), {0: nan}
    node("TS.ADD", "raw", 0, "nan")
    for name in AGGREGATORS:
        node("TS.CREATE", name)
        node("TS.CREATERULE", "raw", name, "AGGREGATION", name, 10)
    node("TS.ADD", "raw", 0, "nan", "ON_DUPLICATE", "last")
    for step in range(40):
        time = 3 * (step + rng.randint(1, 8))
        if step == 20:
            old, node = node, Node(2)
            node.load_snapshot(rest_of(old.start_snapshot()))
        elif step % 7 == 6:
            node("TS.DEL", "raw", time, time + 9)
            samples = {at: value for at, value in samples.items() if not time <= at <= time + 9}
        elif step % 3:
            add_any(node, rng, "raw", samples, time)
        elif more := {at: rng.choice([nan, 1]) for at in range(time, time + 18, 6) if at not in samples}:
            node("TS.MADD", *(word for sample in more.items() for word in ("raw", *sample)))
            samples |= more
        for name in AGGREGATORS:
            assert node("TS.RANGE", name, "-", "+", "LATEST") == model(samples, [name]), (step, name)


def test_a_long_reply_interpolates_the_buckets_that_have_only_nan():
    server, times = Ours(), range(0, 2401, 2)
    for time in times:
        ask(server, "TS.ADD", "a", time, "nan" if time % 8 else time)
    rows = ask(server, "TS.RANGE", "a", "-", "+", "AGGREGATION", "countnan,TWA", 2, "BUCKETTIMESTAMP", "+")
    assert rows[1::4] == [[time + 2, b"1", b"%d" % (time + 1)] for time in times[1::4]]


def test_each_shard_answers_with_all_aggregators():
    cluster = Cluster(1, (0, 0, 0))
    cluster.ask(cluster.owner_of(3300), "TS.ADD", "b", 1, "nan", "LABELS", "kind", "x")
    command = ["TS.MRANGE", "-", "+", "AGGREGATION", "max,countall", "10", "FILTER", "kind=x"]
    assert cluster.ask(cluster.owner_of(6000), *command) == [["b", [], [[0, "NaN", "1"]]]]


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("TS.RANGE a - + AGGREGATION min, 10", "Empty aggregation type"),
        ("TS.RANGE a - + AGGREGATION min,x 10", "Unknown aggregation type"),
        (f"TS.RANGE a - + AGGREGATION {'min,' * 16}min 10", "Too many"),
        ("TS.MRANGE - + AGGREGATION min,max 10 FILTER a=b GROUPBY a REDUCE max", "GROUPBY is not allowed"),
        ("TS.CREATERULE a b AGGREGATION min,max 10", "exactly one"),
        ("TS.INCRBY a 1", "NaN value"),
        ("TS.INCRBY b nan", "invalid increase"),
    ],
)
def test_refusals(line, error):
    node = Node(1)
    node("TS.ADD", "a", 1, "nan")
    with pytest.raises(AssertionError, match=error):
        node(*line.split())
