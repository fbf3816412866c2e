"""Which copies of a slot `shoal restore` takes, and in which order."""

from __future__ import annotations

from pathlib import Path

import pytest

from shoal.cli.backup_files import Snapshot
from shoal.cli.restore_plan import Contents, plan_restore
from shoal.cluster.state.handoff_state import Handoff, Stage

SLOT = 1 << 7


def takes(*files: tuple[Stage | None, bool], last_wins: bool = False) -> list[int]:
    """Each file has keys in the slot, a stage and whether it owns it. Returns the files that are read."""
    snapshots = [Snapshot(Path(str(index)), owned=SLOT * owns) for index, (_, owns) in enumerate(files)]
    contents = {
        snapshot.path: Contents(SLOT, [Handoff("name", stage, SLOT, "peer", "shard")] if stage else [])
        for snapshot, (stage, _) in zip(snapshots, files, strict=True)
    }
    plan = plan_restore(snapshots, contents, last_wins=last_wins)
    order = [int(part.snapshot.path.name) for part in plan.parts if part.slots & SLOT]
    assert bool(plan.overlap) is (len(order) > 1)
    return order


@pytest.mark.parametrize("stage", Stage)
def test_the_only_copy_of_a_slot_is_restored(stage):
    assert takes((stage, False)) == [0]


@pytest.mark.parametrize("stage", [stage for stage in Stage if stage is not Stage.ACCEPTED])
def test_a_copy_is_left_out_only_for_a_known_owner(stage):
    assert takes((stage, False), (None, True)) == [1]
    assert takes((stage, False), (None, False)) == [1, 0]
    assert takes((stage, False), (None, False), last_wins=True) == [0, 1]


def test_a_paused_source_supersedes_its_targets_partial_copy():
    assert takes((Stage.ARRIVING, False), (Stage.LEAVING, True)) == [1]


def test_two_paused_owners_do_not_supersede_each_other():
    assert takes((Stage.LEAVING, True), (Stage.LEAVING, True)) == [0, 1]


def test_the_owner_wins_over_the_stray_keys_of_a_cancelled_move():
    assert takes((None, False), (None, True)) == [1, 0]
    assert takes((None, True), (None, False), last_wins=True) == [1, 0]
