"""Which copies of a slot `shoal restore` takes, and in which order."""

from __future__ import annotations

from pathlib import Path

from shoal.cli.backup_files import Snapshot
from shoal.cli.restore_plan import Contents, plan_restore

SLOT = 1 << 7


def plan_of(*files: str, last_wins: bool = False):
    """Each file has keys in the slot. Its words say what the slot was to its node."""
    snapshots = [
        Snapshot(
            Path(str(index)),
            epoch=index,
            **{field: SLOT * (field in words) for field in ("owned", "importing", "migrating")},
        )
        for index, words in enumerate(files)
    ]
    contents = {
        snapshot.path: Contents(SLOT, unserved=SLOT * ("unserved" in words))
        for snapshot, words in zip(snapshots, files, strict=True)
    }
    return plan_restore(snapshots, contents, last_wins=last_wins)


def takes(*files: str, last_wins: bool = False) -> list[int]:
    plan = plan_of(*files, last_wins=last_wins)
    order = [int(part.snapshot.path.name) for part in plan.parts if part.slots & SLOT]
    assert bool(plan.overlap) is (len(order) > 1)
    return order


def test_without_known_owners_all_served_copies_are_restored():
    assert takes("", "unserved", "") == [0, 2]


def test_a_slot_comes_only_from_its_owner():
    assert takes("", "owned", "importing") == [1]


def test_of_two_owners_the_one_with_the_greater_epoch_counts():
    assert takes("owned", "owned") == [1]


def test_the_owner_wins_over_the_target_of_a_move_by_key():
    assert takes("importing", "owned migrating") == [1, 0]
    assert takes("owned migrating", "importing", last_wins=True) == [1, 0]


def test_another_file_stands_in_for_an_owner_that_did_not_serve_the_slot():
    assert takes("", "owned unserved") == [0]
    assert not plan_of("", "owned unserved").missing
    assert plan_of("unserved", "owned unserved").missing == SLOT
