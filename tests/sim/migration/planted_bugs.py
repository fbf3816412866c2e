"""Each function breaks one rule of the handoff. The simulation must notice, or it proves nothing."""

from __future__ import annotations

from pytest import MonkeyPatch

from shoal.cluster.nodes_conf import config_file
from shoal.cluster.slot_owners import handoffs
from shoal.cluster.slot_sets import slots_of
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.snapshot import SnapshotIterator
from shoal.node.server.cluster.migration.completion import Completion
from shoal.node.server.cluster.migration.exporter import Exporter
from shoal.node.server.cluster.migration.journal import Journal
from shoal.node.server.cluster.migration.slot_migrations import SlotMigrations


def drop_concurrent_writes(patch: MonkeyPatch) -> None:
    patch.setattr(Exporter, "collect", lambda exporter, database, argv: None)


def send_writes_twice(patch: MonkeyPatch) -> None:
    collect = Exporter.collect
    patch.setattr(Exporter, "collect", lambda *args: [collect(*args), collect(*args)])


def resume_after_a_timeout(patch: MonkeyPatch) -> None:
    def assume_refusal(completion, job, record):
        yield 0
        return True

    patch.setattr(Completion, "_ask", assume_refusal)


def never_refuse(patch: MonkeyPatch) -> None:
    patch.setattr(SlotMigrations, "refuse", lambda *args: False)


def always_refuse(patch: MonkeyPatch) -> None:
    patch.setattr(SlotMigrations, "refuse", lambda *args: True)


def forget_records_at_restart(patch: MonkeyPatch) -> None:
    patch.setattr(config_file, "parse_handoffs", lambda text: ())


def keep_records_from_replicas(patch: MonkeyPatch) -> None:
    patch.setattr(Journal, "copy", lambda journal, text: None)


def do_not_wait_for_replicas(patch: MonkeyPatch) -> None:
    patch.setattr(Journal, "_is_replicated", lambda *args: True)


def skip_the_fsync(patch: MonkeyPatch) -> None:
    patch.setattr(Journal, "confirm_data", Journal.wait_for_replicas)


def drop_records_early(patch: MonkeyPatch) -> None:
    patch.setattr(handoffs, "_uninformed", lambda context, handoff: [])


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


def trim_databases_by_their_keys(patch: MonkeyPatch) -> None:
    delete = Completion._delete_hidden

    def delete_everywhere(completion, database, slots):
        yield from delete(completion, database, slots)
        for other in completion._context.keyspace.whole_databases:
            for slot in slots_of(slots):
                other.drop_from_slot(slot, 100)

    patch.setattr(Completion, "_delete_hidden", delete_everywhere)
