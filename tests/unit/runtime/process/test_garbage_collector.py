"""The cyclic collector and the dataset."""

from __future__ import annotations

import gc
import weakref
from collections.abc import Iterator

import pytest

from shoal.node.runtime.process.garbage_collector import NEVER, collect_young, tune_collector

pytestmark = pytest.mark.usefixtures("_collector_restored")
OLDEST = 2


@pytest.fixture
def _collector_restored() -> Iterator[None]:
    before = gc.get_threshold()
    yield
    gc.set_threshold(*before)
    gc.unfreeze()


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
    oldest = set(map(id, gc.get_objects(OLDEST)))
    assert oldest.issuperset(map(id, kept))
    young = set(map(id, gc.get_objects(0) + gc.get_objects(1)))
    assert young.isdisjoint(map(id, kept))
