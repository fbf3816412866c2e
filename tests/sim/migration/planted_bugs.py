"""Each function breaks one rule of the handoff. The simulation must notice, or it proves nothing."""

from __future__ import annotations

from functools import cache

from pytest import MonkeyPatch

from shoal.cluster.nodes_conf import config_file
from shoal.cluster.slot_owners import handoffs, outdated_handoffs
from shoal.cluster.slot_sets import slots_of
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.snapshot import SnapshotIterator
from shoal.node.server.cluster.migration.completion import Completion
from shoal.node.server.cluster.migration.exporter import Exporter
from shoal.node.server.cluster.migration.journal import Journal
from shoal.node.server.cluster.migration.slot_migrations import SlotMigrations
from tests.sim.absences.trial import Absence
from tests.sim.harness.bugs import bug
from tests.sim.migration.trial import LAYOUTS, SOURCE, TARGET, Trial, find_steps


def handoff_bug(
    violation: str, layout: int, fault: str, host: str, message: bytes = b"GRANTED", first_seed: int = 0
):
    """The fault strikes a host at one of four steps after the message."""
    steps = cache(lambda number: find_steps(number, message, host))

    def trial(seed: int) -> Trial:
        number = layout + seed // 4 * len(LAYOUTS)
        return Trial(number, fault, steps(number)[: 1 + seed % 4 * 3][-1])

    return bug(violation, trial=trial, first_seed=first_seed)


@bug("lost write", trial=lambda seed: Absence(7 + seed, replicas=1, is_owner_down=True, bumps=True))
def take_an_epoch_without_asking(patch: MonkeyPatch) -> None:
    patch.setattr(outdated_handoffs, "may_take_epoch", lambda context, handoff: True)


@handoff_bug("writes are lost", 0, "cancel", SOURCE)
def drop_concurrent_writes(patch: MonkeyPatch) -> None:
    patch.setattr(Exporter, "collect", lambda exporter, database, argv: None)


@handoff_bug("writes are duplicated", 0, "cancel", SOURCE)
def send_writes_twice(patch: MonkeyPatch) -> None:
    collect = Exporter.collect
    patch.setattr(Exporter, "collect", lambda *args: [collect(*args), collect(*args)])


@handoff_bug("both shards serve", 1, "separate-shards", TARGET)
def resume_after_a_timeout(patch: MonkeyPatch) -> None:
    def assume_refusal(completion, job, record):
        yield 0
        return True

    patch.setattr(Completion, "_ask", assume_refusal)


@handoff_bug("stuck", 1, "restart", SOURCE)
def never_refuse(patch: MonkeyPatch) -> None:
    patch.setattr(SlotMigrations, "refuse", lambda *args: False)


@handoff_bug("both shards serve", 1, "silent-target", TARGET)
def always_refuse(patch: MonkeyPatch) -> None:
    patch.setattr(SlotMigrations, "refuse", lambda *args: True)


@handoff_bug("stuck|duplicated", 1, "restart", TARGET)
def forget_records_at_restart(patch: MonkeyPatch) -> None:
    patch.setattr(config_file, "parse_handoffs", lambda text: ())


@handoff_bug("lost|both shards serve", 5, "late-claim", TARGET)
def keep_records_from_replicas(patch: MonkeyPatch) -> None:
    patch.setattr(Journal, "copy", lambda journal, text: None)


@handoff_bug("keys are duplicated", 5, "stalled-replication", SOURCE, b"ESTABLISH")
def do_not_wait_for_replicas(patch: MonkeyPatch) -> None:
    patch.setattr(Journal, "_is_replicated", lambda *args: True)


@handoff_bug("keys are lost", 1, "power-cut", TARGET)
def skip_the_fsync(patch: MonkeyPatch) -> None:
    patch.setattr(Journal, "confirm_data", Journal.wait_for_replicas)


@handoff_bug("lost|stuck|duplicated", 5, "late-claim", TARGET, first_seed=42)
def drop_records_early(patch: MonkeyPatch) -> None:
    patch.setattr(handoffs, "_uninformed", lambda context, handoff: [])


@handoff_bug("keys are lost", 8, "cancel", SOURCE)
def leave_a_database_behind(patch: MonkeyPatch) -> None:
    """Only database 0 is copied, kept up to date and trimmed."""
    begin, collect = SnapshotIterator.__init__, Exporter.collect

    def begin_in_database_0(iterator, keyspace, sink, slots=None):
        with patch.context() as meanwhile:
            if slots is not None:
                meanwhile.setattr(keyspace, "databases", keyspace.databases[:1])
            begin(iterator, keyspace, sink, slots)

    patch.setattr(SnapshotIterator, "__init__", begin_in_database_0)
    patch.setattr(Exporter, "collect", lambda self, database, argv: database or collect(self, 0, argv))
    patch.setattr(Keyspace, "moving_with", lambda keyspace, slots: keyspace.databases[:1])


@handoff_bug("keys are lost", 8, "cancel", SOURCE)
def trim_databases_by_their_keys(patch: MonkeyPatch) -> None:
    delete = Completion._delete_hidden

    def delete_everywhere(completion, database, slots):
        yield from delete(completion, database, slots)
        for other in completion._context.keyspace.whole_databases:
            for slot in slots_of(slots):
                other.drop_from_slot(slot, 100)

    patch.setattr(Completion, "_delete_hidden", delete_everywhere)
