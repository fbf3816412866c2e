"""The cyclic collector and the dataset."""

from __future__ import annotations

import gc
import weakref
from collections.abc import Iterator

import pytest

from shoal.node.runtime.process.garbage_collector import (
    IS_INCREMENTAL,
    MID_TURN_THRESHOLD,
    NEVER,
    collect_young,
    tune_collector,
)
from tests.unit.garbage import ids_of_old_objects

pytestmark = pytest.mark.usefixtures("_collector_restored")


@pytest.fixture
def _collector_restored() -> Iterator[None]:
    before = gc.get_threshold()
    yield
    gc.set_threshold(*before)
    gc.unfreeze()


@pytest.mark.skipif(IS_INCREMENTAL, reason="this collector runs only at the end of a turn")
def test_only_the_young_generations_are_collected() -> None:
    tune_collector()
    youngest, middle, oldest = gc.get_threshold()
    assert oldest == NEVER
    collections = [generation["collections"] for generation in gc.get_stats()]
    kept: list[list[int]] = [[] for _ in range(youngest * (middle + 5))]
    after = [generation["collections"] for generation in gc.get_stats()]
    assert len(kept) > youngest
    assert after[0] > collections[0]
    assert after[1] > collections[1]
    assert after[2] == collections[2]


class Cycle:
    def __init__(self) -> None:
        self.itself = self


def test_new_containers_are_scanned_once() -> None:
    tune_collector()
    kept = [[number] for number in range(100)]
    gone = weakref.ref(Cycle())
    collect_young()
    assert gone() is None
    assert ids_of_old_objects().issuperset(map(id, kept))


@pytest.mark.parametrize("ends_turns", [True, False], ids=["end of turn", "automatic"])
def test_only_a_full_collection_scans_old_objects(ends_turns: bool) -> None:
    """An old cycle is the probe: a collection that scanned it would free it."""
    tune_collector()
    cycle = Cycle()
    old = weakref.ref(cycle)
    gc.collect()
    del cycle
    kept: list[list[int]] = []
    for _ in range(10):
        kept += [[] for _ in range(MID_TURN_THRESHOLD)]
        if ends_turns:
            collect_young()
    assert old() is not None
    gc.collect()
    assert old() is None
