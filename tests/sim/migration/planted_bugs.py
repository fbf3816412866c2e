"""Each function breaks one rule of the handoff. The simulation must notice, or it proves nothing."""

from __future__ import annotations

from pytest import MonkeyPatch

from shoal.cluster.nodes_conf import config_file
from shoal.cluster.slot_owners import handoffs
from shoal.node.server.cluster.migration.completion import Completion
from shoal.node.server.cluster.migration.exporter import Exporter
from shoal.node.server.cluster.migration.journal import Journal
from shoal.node.server.cluster.migration.slot_migrations import SlotMigrations


def drop_concurrent_writes(patch: MonkeyPatch) -> None:
    patch.setattr(Exporter, "collect", lambda exporter, argv: None)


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
