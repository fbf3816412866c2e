"""The registry of planted bugs. Each file named planted_bugs.py adds those of its subject."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from importlib import import_module
from typing import TYPE_CHECKING, Any

from tests.sim.harness.options import STORIES, Options, without_other_faults

if TYPE_CHECKING:
    from pytest import MonkeyPatch

MAX_SEEDS = 300
SUBJECTS = (
    "harness",
    "clones",
    "layout_runs",
    "liveness",
    "migration",
    "overlaps",
    "plain",
    "planned",
    "shared_state",
    "twins",
)

Plant = Callable[["MonkeyPatch"], None]


@dataclass(frozen=True)
class Bug:
    plant: Plant
    violation: str
    """A regular expression."""
    faults: tuple[str, ...]
    operations: tuple[str, ...]
    directives: dict[str, object]
    story: str
    needs: Callable[[Options], object]
    features: tuple[str, ...]
    trial: Callable[[int], Any] | None
    """For a bug that a preset finds: the trial for each seed."""
    lasting_fault: str
    first_seed: int
    """The search tries this one first. If it stops exposing the bug, the search only takes longer."""

    def is_likely_with(self, options: Options) -> bool:
        return (
            set(self.faults[:1]) <= set(options.faults)
            and set(self.operations) <= set(options.operations)
            and (not self.story or (options.story == self.story and bool(STORIES[self.story](options))))
            and self.lasting_fault in ("", options.lasting_fault)
            and bool(self.needs(options))
            and self.directives.items() <= options.directives.items()
        )

    def focus(self, options: Options) -> Options:
        """Repeat only what provokes the bug, so that almost any seed finds it."""
        if self.lasting_fault:
            return without_other_faults(options)
        return replace(
            options,
            faults=self.faults or ("connection_reset",),
            operations=self.operations,
            duration_ms=options.duration_ms // (10 if self.story else 2),
            operation_every_ms=options.duration_ms // 25,
            changes_per_burst=5,
            leaves_nodes_down=False,
            story=self.story,
        )


BUGS: dict[str, Bug] = {}


def bug(
    violation: str,
    *,
    fault: str = "",
    operation: str = "",
    story: str = "",
    lasting_fault: str = "",
    needs: Callable[[Options], object] = lambda options: True,
    feature: str = "",
    trial: Callable[[int], Any] | None = None,
    first_seed: int = 0,
    **directives: object,
) -> Callable[[Plant], Plant]:
    """Register a bug, with the faults, operations, story and directives that provoke it."""
    directives.setdefault("cluster_durable_replicas", int("durable" in feature))
    directives.setdefault("cluster_replicas_vote", "layout" in feature or "small" in feature)

    def register(plant: Plant) -> Plant:
        BUGS[plant.__name__] = Bug(
            plant,
            violation,
            tuple(fault.split()),
            tuple(operation.split()),
            directives,
            story,
            needs,
            tuple(feature.split()),
            trial,
            lasting_fault,
            first_seed,
        )
        return plant

    return register


@contextmanager
def planted(name: str) -> Iterator[None]:
    from pytest import MonkeyPatch  # slow to import, and most runs plant nothing

    with MonkeyPatch.context() as patch:
        BUGS[name].plant(patch)
        yield


def bugs_of(*subjects: str) -> list[str]:
    """Load the bugs of these folders, or of all, and return their names."""
    modules = [f"tests.sim.{each}.planted_bugs" for each in subjects or SUBJECTS]
    for module in modules:
        import_module(module)
    return [name for name, each in BUGS.items() if each.plant.__module__ in modules]
