"""Finishes a migration from its `Handoff` in nodes.conf, so that a restarted or promoted primary can too.

The source is LEAVING once it has paused the slots and may have granted them to the target, GIVEN once the
target has claimed them, and TRIMMING while it deletes its copy. The target is ARRIVING while it receives
keys, ACCEPTED once it has the grant, and DISCARDING while it deletes its copy after a failure. The copy of a
node that does not own the slots is hidden from clients.

The work is a generator (`Steps` in `job.py`), which yields the most milliseconds until it should run again. A
`Job` is the status that operators see, and the `Journal` saves and replicates the handoffs.
"""

from __future__ import annotations

from collections.abc import Generator
from contextlib import closing, suppress
from dataclasses import replace

import hiredis

from shoal.cluster.effects import Level
from shoal.cluster.slot_owners.stray_keys import removal_of
from shoal.cluster.state.handoff_state import Handoff, Stage
from shoal.cluster.state.shards import peer_shard
from shoal.node.persistence.unserved_slots import Keeping
from shoal.node.resp.writer import encode_command
from shoal.node.server.cluster.migration import peer_calls, protocol
from shoal.node.server.cluster.migration.job import AT_ONCE, WAIT, Job, MigrationError, State, Steps
from shoal.node.server.cluster.migration.journal import Journal
from shoal.node.server.cluster.migration.key_remover import KeyRemover
from shoal.node.server.cluster.migration.snapshots import Snapshots
from shoal.node.server.cluster.peer_links import PeerLink, PeerLinks
from shoal.node.server.state.context import ServerContext
from shoal.node.server.writes.pop_log import PopLog
from shoal.support.error_codes import ErrorCode
from shoal.support.error_texts import KnownError

TARGET_CANNOT_SAVE = "Waiting for the target, which cannot save a snapshot"
KEEPING_COPY = "Waiting for a kept copy of its keys, before it deletes them"
_FINAL_STATES = (b"success", b"failed", b"cancelled")
ASK_EVERY_MS = 200


class Completion:
    """Does the work of each stage until the handoff is gone."""

    def __init__(
        self,
        context: ServerContext,
        journal: Journal,
        snapshots: Snapshots,
        links: PeerLinks,
        pop_log: PopLog,
        remover: KeyRemover,
    ) -> None:
        self._context = context
        self._journal = journal
        self._view = journal.view
        self._snapshots = snapshots
        self._links = links
        self._pop_log = pop_log
        self._remover = remover

    def steps(self, job: Job) -> Steps:
        """Run the stages of a migration until its handoff is gone.

        A packet on the cluster bus can change the handoff. That interrupts the work for its old stage.
        """
        handoffs = self._journal.handoffs
        while (handoff := handoffs.get(job.name)) is not None:
            with closing(self._work(job, handoff)) as work:
                for delay_ms in work:
                    yield delay_ms
                    if handoffs.get(job.name) is not handoff:
                        break
        # A successful import ends with a snapshot, if snapshots are this node's only files.
        if job.state is State.GRANTED and not job.is_export:
            yield from self._save_import(job)

    def _save_import(self, job: Job) -> Steps:
        self._snapshots.note_import(job.slots)
        yield from self._snapshots.save(job)

    def _work(self, job: Job, handoff: Handoff) -> Steps:
        """Do the work of the handoff's current stage.

        An import that is still ARRIVING here has lost its connection, so it can only be discarded.
        """
        now_ms = self._context.keyspace.now_ms
        match handoff.stage:
            case Stage.LEAVING | Stage.GIVEN:
                job.enter(State.GRANTED, now_ms)
                yield from self._resume_if_refused(job, handoff)
            case Stage.ACCEPTED:
                job.enter(State.GRANTED, now_ms)
                yield from self._claim(handoff)
            case Stage.ARRIVING:
                self._journal.write(replace(handoff, stage=Stage.DISCARDING))
            case Stage.TRIMMING | Stage.DISCARDING:
                if handoff.is_export:
                    job.decide(State.SUCCESS)
                else:
                    job.decide(
                        State.FAILED,
                        "A restart or failover occurred during slot import",
                        ErrorCode.INTERRUPTED,
                    )
                job.enter(State.CLEANING_UP, now_ms)
                yield from self._delete_copy(job, handoff)

    def _claim(self, handoff: Handoff) -> Steps:
        """On the target, take ownership of the slots once the handoff is saved and replicated."""
        if handoff.slots & ~self._view.myself.slot_bits:
            yield from self._journal.confirm_handoffs()
            if self._journal.may_claim(handoff):
                self._journal.claim(handoff.slots)
        # The cluster's state machine drops the handoff once both shards have seen the claim.
        yield WAIT if self._journal.handoffs.get(handoff.name) is handoff else AT_ONCE

    def _delete_copy(self, job: Job, handoff: Handoff) -> Steps:
        """Delete the hidden keys. The handoff stays until no restart or failover can bring them back."""
        yield from self._journal.confirm_handoffs()
        if handoff.is_export and self._snapshots.are_needed:
            yield from self._wait_for_snapshot_of_target(job, handoff)
        job.disk_obstacle = "" if handoff.has_peer else KEEPING_COPY
        yield from self._remover.remove(
            lambda: removal_of(self._view).within(handoff.slots), Keeping.MIGRATION
        )
        job.disk_obstacle = ""
        for database in self._context.keyspace.moving_with(handoff.slots):
            pops = self._context.pops.in_database(database.index)
            if pops and handoff.is_export and database.is_hidden_copy:
                # With `at-least-once-pops`, the target has got the unacknowledged elements back.
                self._pop_log.settle([pop.number for pop in pops])
        yield from self._journal.confirm_data()
        yield from self._snapshots.save(job)
        self._journal.drop(handoff.name)

    def _wait_for_snapshot_of_target(self, job: Job, handoff: Handoff) -> Steps:
        """Wait while the target says that it has yet to save the last writes. It saved the rest earlier.

        A target that is down would not take our copy when it returns, so we do not wait for it.
        """
        with suppress(MigrationError):
            while (target := peer_shard(self._view, handoff).primary) and not target.is_myself:
                with self._links.open(target, job.credentials) as link:
                    reply = yield from self._request_outcome(link, handoff)
                if reply not in (protocol.SAVING, protocol.CANNOT_SAVE):
                    break
                job.disk_obstacle = TARGET_CANNOT_SAVE if reply == protocol.CANNOT_SAVE else ""
                yield from peer_calls.pause(self._context.keyspace, WAIT)
        job.disk_obstacle = ""

    def _request_outcome(self, link: PeerLink, handoff: Handoff) -> Generator[int, None, object]:
        """Ask the target what has become of a migration, and return its reply to OUTCOME."""
        yield from peer_calls.await_login(link)
        me = self._view.myself
        request = protocol.request(protocol.OUTCOME, me.id, handoff.name, handoff.slots)
        return (yield from peer_calls.call(link, request))

    # --- a grant without an answer -----------------------------------------------------------------

    def _resume_if_refused(self, job: Job, handoff: Handoff) -> Steps:
        """Ask the target once whether it took the slots, and serve them again if it never will.

        Usually its claim arrives first and makes the question unnecessary.
        """
        yield from peer_calls.pause(self._context.keyspace, ASK_EVERY_MS)
        try:
            is_refused = yield from self._ask(job, handoff)
        except MigrationError as error:
            message = f"Waiting for the target's decision. {error}"
            if message != job.message:
                job.message = message
                self._context.log(Level.WARNING, f"{job}: {message}")
            return
        job.is_grant_unanswered = False
        if is_refused:
            self._resume(job, handoff)

    def _resume(self, job: Job, handoff: Handoff) -> None:
        """Serve the slots again, including any that a target claimed before it was lost."""
        view = self._view
        job.decide(State.FAILED, "Connection lost before the target took the slots", ErrorCode.INTERRUPTED)
        if orphaned := handoff.slots & (peer_shard(view, handoff).slots | ~view.assigned_bits):
            self._journal.claim(orphaned)
        self._journal.drop(handoff.name)

    def _ask(self, job: Job, handoff: Handoff) -> Generator[int, None, bool]:
        """Whether the target's shard will never take the slots.

        It sends OUTCOME to that shard's primary. An ERR reply shows a server that lacks this request. Raises
        MigrationError if there is no usable answer.
        """
        me = self._view.myself
        target = peer_shard(self._view, handoff).primary
        if target is None or target is me:
            return self._journal.may_claim(handoff)  # the target was removed, or made our replica
        with self._links.open(target, job.credentials) as link:
            reply = yield from self._request_outcome(link, handoff)
            if not isinstance(reply, hiredis.ReplyError):
                return reply == protocol.reply_from(target.id, protocol.REFUSED)
            if not str(reply).startswith("ERR"):
                raise MigrationError(str(reply))
            return (yield from _has_valkey_refused(link, handoff, me.id))


def _has_valkey_refused(link: PeerLink, handoff: Handoff, source: str) -> Generator[int, None, bool]:
    """Whether a target that does not know OUTCOME, such as Valkey, will never take the slots.

    That is so if it has no such import in progress, and then still sees the source as the owner.
    """
    jobs = yield from peer_calls.call(link, encode_command((b"CLUSTER", b"GETSLOTMIGRATIONS")))
    if isinstance(jobs, list):
        ours = [job for job in jobs if isinstance(job, list) and handoff.name.encode() in job]
        if not all(any(state in job for state in _FINAL_STATES) for job in ours):
            return False
    elif not KnownError.UNKNOWN_SUBCOMMAND.matches(jobs):
        return False
    nodes = yield from peer_calls.read_nodes(link)
    return not handoff.slots & ~peer_calls.owned_in(nodes.get(source, ()))
