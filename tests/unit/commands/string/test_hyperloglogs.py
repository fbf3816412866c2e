"""HyperLogLog: accuracy, registers and propagation."""

from __future__ import annotations

from random import Random

import pytest

from shoal.node.dataset.types import hyperloglog
from shoal.node.resp.replies import OK
from tests.unit.commands.client import Client
from tests.unit.dataset.observing import observe


@pytest.fixture
def client() -> Client:
    return Client()


@pytest.mark.slow
@pytest.mark.parametrize("size", [0, 1, 10, 100, 1000, 20_000])
def test_the_estimate_is_within_five_standard_errors(size: int) -> None:
    sketch = hyperloglog.empty()
    hyperloglog.add(sketch, (b"%d" % number for number in range(size)), 3000)
    assert abs(hyperloglog.estimate(hyperloglog.ranks_of(sketch)) - size) <= 5 * 0.0081 * size


def test_dense_registers_do_not_overlap() -> None:
    sketch = hyperloglog.empty()
    hyperloglog.make_dense(sketch)
    ranks = bytes((7 * register + register // 64) % 52 for register in range(16384))
    hyperloglog.raise_all(sketch, bytearray(ranks), 3000)
    assert hyperloglog.ranks_of(sketch) == ranks


def test_caching_the_cardinality_is_propagated_without_an_event(client: Client) -> None:
    events: list[str] = []
    client("PFADD k a b c")
    observe(client.keyspace, lambda event: event.name and events.append(event.name))
    assert client("PFCOUNT k") == 3
    assert client.sent == ["PFCOUNT k"]
    assert client("PFCOUNT k") == 3
    assert client.sent == []
    assert events == []


def test_nothing_is_propagated_where_nothing_changed(client: Client) -> None:
    assert client("PFADD k") == 1
    assert client("PFADD k") == 0
    assert client.sent == []
    assert client("PFADD k a") == 1
    assert client("PFADD k a") == 0


@pytest.mark.slow
def test_the_self_test_passes(client: Client) -> None:
    assert client("PFSELFTEST") == OK


def test_merging_takes_the_maximum_of_each_register() -> None:
    rng = Random(4)
    ranks = [bytes(rng.randrange(64) for _ in range(hyperloglog.REGISTERS)) for _ in range(2)]
    merged, sketch = bytearray(ranks[0]), hyperloglog.empty()
    hyperloglog.set_ranks(sketch, bytearray(ranks[1]))
    hyperloglog.merge_into(merged, sketch)
    assert merged == bytes(map(max, *ranks))


@pytest.mark.slow
@pytest.mark.parametrize("kinds", ["", "d", "s", "dd", "ds", "sdd", "ss"])
def test_a_union_of_dense_and_sparse_sketches_has_the_greatest_ranks(kinds: str) -> None:
    rng, union, expected = Random(5), hyperloglog.Union(), bytearray(hyperloglog.REGISTERS)
    for kind in kinds:
        sketch = hyperloglog.empty()
        hyperloglog.add(sketch, [rng.randbytes(8) for _ in range(100)], 3000)
        if kind == "d":
            hyperloglog.set_ranks(sketch, bytearray(rng.choices(range(64), k=hyperloglog.REGISTERS)))
        expected = bytearray(map(max, expected, hyperloglog.ranks_of(sketch)))
        union.add(sketch)
    assert union.count() == hyperloglog.estimate(expected)
    union.store_in(stored := hyperloglog.empty(), 3000)
    assert hyperloglog.ranks_of(stored) == expected
    assert hyperloglog.is_sparse(stored) == ("d" not in kinds)


@pytest.mark.parametrize(
    "runs", [b"", b"\x7f", b"\x7f\xfe", b"\x7f\xff\x83", b"\x7f\xfe\x83", b"\x7f\xff" * 9, b"\xff" * 5000]
)
def test_runs_that_do_not_add_up_are_refused(runs: bytes) -> None:
    sketch = hyperloglog.empty()[: hyperloglog.HEADER_SIZE] + runs
    hyperloglog.invalidate(sketch)
    for read in (hyperloglog.count, hyperloglog.ranks_of, hyperloglog.make_dense):
        with pytest.raises(hyperloglog.CorruptSketchError):
            read(sketch)


def test_dense_registers_of_the_wrong_size_are_refused() -> None:
    sketch = bytearray(b"HYLL" + bytes(100))
    with pytest.raises(hyperloglog.CorruptSketchError):
        hyperloglog.count(sketch)
    with pytest.raises(hyperloglog.CorruptSketchError):
        hyperloglog.add(sketch, [b"a"], 3000)


@pytest.mark.parametrize("rank", [50, 51, 63])
def test_the_estimate_of_saturated_registers_fits_in_a_reply(rank: int) -> None:
    assert hyperloglog.estimate(bytearray([rank]) * hyperloglog.REGISTERS) == 2**63 - 1


def test_pfadd_that_meets_a_corrupt_run_changes_nothing(client: Client) -> None:
    first_half = bytes(hyperloglog.empty()[: hyperloglog.HEADER_SIZE]) + b"\x5f\xff"
    client.run("APPEND", "h", first_half[:1])
    client.run("APPEND", "h", first_half[1:])  # which makes the string mutable
    assert "Corrupted" in str(client.run("PFADD", "h", *map(str, range(1, 30))))
    assert client.run("GET", "h").value == first_half
