"""Makes a migration safe on a node whose only files are snapshots.

How it arises: the source's next snapshot replaces the last file that has the moved keys.
Why it matters: if the target then crashes, old and saved keys are lost. If the source crashes before that
snapshot, they return and exist twice.
The rule: the target saves its copy before it asks for the pause, and again after it has
the slots. The source waits for that, deletes its copy, and keeps the migration in nodes.conf until it has
saved too.
"""

from __future__ import annotations

from shoal.cluster.effects import Level
from shoal.cluster.slot_sets import slots_of
from shoal.node.server.cluster.migration.job import WAIT, Job, MigrationError, Steps
from shoal.node.server.persistence.rdb_state import RdbState, has_only_snapshots
from shoal.node.server.state.arbiter import DatasetJob
from shoal.node.server.state.context import ServerContext

CANNOT_SAVE = "Waiting for a snapshot, but the last one has failed"


class Snapshots:
    """Requests background saves, and waits for them."""

    def __init__(self, context: ServerContext, rdb: RdbState) -> None:
        self._context = context
        self._rdb = rdb

    @property
    def are_needed(self) -> bool:
        return has_only_snapshots(self._context)

    def schedule(self) -> None:
        """Request a snapshot without waiting, as a replica does when its primary has ended a migration."""
        if self.are_needed:
            self._context.arbiter.schedule(DatasetJob.SCHEDULED_SAVE)

    def note_import(self, slots: int) -> None:
        """Count a finished import as an unsaved change, even if no key was written since the last snapshot.

        The header of that snapshot may still mark the keys as a partial copy, which nobody serves.
        """
        keyspace = self._context.keyspace
        # Database 0 is spread over the slots. Each of the others moves as a whole with one slot.
        spread, *whole = keyspace.moving_with(slots)
        if any(map(len, whole)) or any(map(spread.count_in_slot, slots_of(slots))):
            keyspace.changes += 1

    def save_or_fail(self) -> Steps:
        """Wait until a snapshot has all changes so far. Raises MigrationError if a save fails."""
        for delay_ms in self._save():
            if not self._context.gates.last_save_ok:
                raise MigrationError("The target cannot write to its disk")
            yield delay_ms

    def save(self, job: Job) -> Steps:
        """Wait until a snapshot has all changes so far. Report a failed save in `job`, and keep trying.

        This is for the end of a migration, when it is too late to abort.
        """
        for delay_ms in self._save():
            if not self._context.gates.last_save_ok and not job.disk_obstacle:
                job.disk_obstacle = CANNOT_SAVE
                self._context.log(Level.WARNING, f"{job}: {CANNOT_SAVE}")
            yield delay_ms
        job.disk_obstacle = ""

    def _save(self) -> Steps:
        """Request snapshots until one has all changes so far.

        A save that is running may have begun too early. The next one is requested when it has ended.
        """
        changes = self._context.keyspace.changes
        while self.are_needed and self._rdb.changes_saved < changes:
            if self._context.arbiter.may_start(DatasetJob.SCHEDULED_SAVE):
                self.schedule()
            yield WAIT
