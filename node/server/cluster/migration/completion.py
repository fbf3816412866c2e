"""Finishes a migration from its `Handoff` in nodes.conf, so that a restarted or promoted primary can too.

The source is LEAVING once it has paused the slots and may have granted them to the target, GIVEN once the
target has claimed them, and TRIMMING while it deletes its copy. The target is ARRIVING while it receives
keys, ACCEPTED once it has the grant, and DISCARDING while it deletes its copy after a failure. The copy of a
node that does not own the slots is hidden from clients.

The work is a generator (`Steps` in `job.py`), which yields the most milliseconds until it should run again. A
`Job` is the status that operators see, and the `Journal` saves and replicates the handoffs.
"""

from __future__ import annotations

import re
from collections.abc import Generator
from contextlib import closing, suppress
from dataclasses import replace

import hiredis

from shoal.cluster.effects import Level
from shoal.cluster.slot_owners.handoffs import awaits_failed_source, has_receipt, hidden_slots
from shoal.cluster.slot_owners.inherited_handoffs import strays_warning
from shoal.cluster.slot_sets import ranges_to_bits, slots_of
from shoal.cluster.state.drain_records import receipt_of
from shoal.cluster.state.handoff_state import Handoff, Stage
from shoal.cluster.state.shards import peer_shard
from shoal.node.dataset.database import Database
from shoal.node.resp.writer import encode_command
from shoal.node.server.cluster.migration import peer_calls, protocol
from shoal.node.server.cluster.migration.job import AT_ONCE, WAIT, Job, MigrationError, State, Steps
from shoal.node.server.cluster.migration.journal import Journal
from shoal.node.server.cluster.migration.slot_loader import delete_own_data
from shoal.node.server.cluster.migration.snapshots import Snapshots
from shoal.node.server.cluster.peer_links import PeerLink, PeerLinks
from shoal.node.server.replication.last_copy import LastCopy
from shoal.node.server.state.context import ServerContext
from shoal.node.server.writes.pop_log import PopLog
from shoal.node.server.writes.propagation import Propagation
from shoal.support.error_codes import ErrorCode
from shoal.support.error_texts import KnownError

TARGET_CANNOT_SAVE = "Waiting for the target, which cannot save a snapshot"
CANNOT_KEEP_COPY = "The source cannot save its keys aside. Free disk space, and move its files *.kept-* away"
KEEPING_COPY = "Writing a kept copy of its keys before it deletes them"
_FINAL_STATES = (b"success", b"failed", b"cancelled")
_match_range = re.compile(rb"(\d{1,5})(?:-(\d{1,5}))?").fullmatch
ASK_EVERY_MS = 200
KEYS_PER_DELETION = 512
SLICE_NS = 2_000_000
"""How long one turn of the event loop deletes keys."""


class Completion:
    """Does the work of each stage until the handoff is gone."""

    def __init__(
        self,
        context: ServerContext,
        journal: Journal,
        snapshots: Snapshots,
        links: PeerLinks,
        propagation: Propagation,
        pop_log: PopLog,
        last_copy: LastCopy,
    ) -> None:
        self._context = context
        self._journal = journal
        self._view = journal.view
        self._snapshots = snapshots
        self._links = links
        self._propagation = propagation
        self._pop_log = pop_log
        self._last_copy = last_copy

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
                job.disk_obstacle = CANNOT_KEEP_COPY if self._last_copy.blocks_discard else ""
                yield from self._resume_if_refused(job, handoff)
            case Stage.ACCEPTED:
                job.enter(State.GRANTED, now_ms)
                yield from self._claim(handoff)
                if awaits_failed_source(self._view, handoff):  # perhaps for days, so save first
                    yield from self._save_import(job)
                    while awaits_failed_source(self._view, handoff):
                        yield WAIT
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
                if handoff.name in self._view.doubted_handoffs:
                    if not (yield from self._keep_copy(job, handoff)):
                        self._leave_strays(handoff)
                        return
                    self._journal.end_doubt(handoff.name)
                yield from self._delete_copy(job, handoff)

    def _claim(self, handoff: Handoff) -> Steps:
        """On the target, take ownership of the slots once the handoff is saved and replicated."""
        if handoff.slots & ~self._view.myself.slot_bits:
            yield from self._journal.confirm_handoffs()
            if self._journal.may_claim(handoff):
                self._journal.claim(handoff.slots)
        # The cluster's state machine drops the handoff once both shards have seen the claim.
        yield WAIT if self._journal.handoffs.get(handoff.name) is handoff else AT_ONCE

    def _keep_copy(self, job: Job, handoff: Handoff) -> Generator[int, None, bool]:
        """Save the hidden keys aside, if there are any. Returns whether they may be deleted now."""
        slots = handoff.slots & hidden_slots(self._view)
        databases = self._context.keyspace.moving_with(slots)
        if not any(any(map(each.count_belonging, slots_of(slots))) for each in databases):
            return True
        receipt = receipt_of(handoff)
        job.disk_obstacle = KEEPING_COPY
        while not (self._last_copy.may_discard(receipt) or self._last_copy.blocks_discard):
            self._last_copy.prepare_discard(receipt, slots, is_required=True)
            yield WAIT
        job.disk_obstacle = ""
        return self._last_copy.may_discard(receipt)

    def _leave_strays(self, handoff: Handoff) -> None:
        """End a handoff without deleting its keys, so that it does not block their slots."""
        self._context.log(Level.WARNING, strays_warning(handoff.slots))
        self._journal.drop(handoff.name)

    def _delete_copy(self, job: Job, handoff: Handoff) -> Steps:
        """Delete the hidden keys. The handoff stays until no restart or failover can bring them back."""
        yield from self._journal.confirm_handoffs()
        if handoff.is_export and self._snapshots.are_needed:
            yield from self._wait_for_snapshot_of_target(job, handoff)
        for database in self._context.keyspace.moving_with(handoff.slots):
            if database.is_hidden_copy:  # first, so that no index has to follow the deletions
                delete_own_data(database, self._propagation)
            yield from self._delete_hidden(database, handoff.slots)
            pops = self._context.pops.in_database(database.index)
            if pops and handoff.is_export and database.is_hidden_copy:
                # With `at-least-once-pops`, the target has got the unacknowledged elements back.
                self._pop_log.settle([pop.number for pop in pops])
        yield from self._journal.confirm_data()
        yield from self._snapshots.save(job)
        self._journal.drop(handoff.name)

    def _delete_hidden(self, database: Database, slots: int) -> Steps:
        """Delete the hidden keys of these slots, yielding to clients after each time slice.

        A slot is skipped as soon as it is no longer hidden, because its keys are then in use. `filed_under`
        turns the home slot of a database above 0 into all slots, since such a database moves as a whole.
        """
        context = self._context
        until_ns = context.clock_ns() + SLICE_NS
        hidden = database.filed_under(hidden_slots(self._view))
        for slot in slots_of(database.filed_under(slots)) if len(database) else ():
            while database.count_in_slot(slot) and hidden >> slot & 1:
                context.keyspace.changes += self._delete_some(database, slot)
                if context.clock_ns() > until_ns:
                    yield AT_ONCE
                    until_ns = context.clock_ns() + SLICE_NS
                    hidden = database.filed_under(hidden_slots(self._view))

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
                yield from self._wait(WAIT)
        job.disk_obstacle = ""

    def _request_outcome(self, link: PeerLink, handoff: Handoff) -> Generator[int, None, object]:
        """Ask the target what has become of a migration, and return its reply to OUTCOME."""
        yield from peer_calls.await_login(link)
        me = self._view.myself
        request = protocol.request(protocol.OUTCOME, me.id, handoff.name, handoff.slots)
        return (yield from peer_calls.call(link, request))

    def _wait(self, duration_ms: int) -> Steps:
        keyspace = self._context.keyspace
        due_ms = keyspace.steady_ms + duration_ms
        while keyspace.steady_ms < due_ms:
            yield WAIT

    def _delete_some(self, database: Database, slot: int) -> int:
        """Delete a batch of a slot's keys, and return their number.

        Listing them costs more than deleting them, so a small slot goes whole if nothing is propagated.
        """
        if not self._propagation.is_wanted and (count := database.drop_whole_slot(slot, KEYS_PER_DELETION)):
            return count
        keys = database.drop_from_slot(slot, KEYS_PER_DELETION)
        self._propagation.record_deletion(database.index, *keys)
        self._propagation.propagate_each()
        return len(keys)

    # --- a grant without an answer -----------------------------------------------------------------

    def _resume_if_refused(self, job: Job, handoff: Handoff) -> Steps:
        """Ask the target once whether it took the slots, and serve them again if it never will.

        Usually its claim arrives first and makes the question unnecessary.
        """
        yield from self._wait(ASK_EVERY_MS)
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
        """Serve the slots again, including any that a target claimed before it was lost.

        Those that it has passed on to another shard stay in the handoff, so that their keys are deleted.
        """
        view = self._view
        # These are the slots that the target's shard holds in our view, or that have no owner.
        orphaned = handoff.slots & (peer_shard(view, handoff).slots | ~view.assigned_bits)
        passed_on = handoff.slots & ~orphaned & ~view.myself.slot_bits if has_receipt(view, handoff) else 0
        if passed_on == handoff.slots:
            return
        job.decide(State.FAILED, "Connection lost before the target took the slots", ErrorCode.INTERRUPTED)
        if orphaned:
            self._journal.claim(orphaned)
        if passed_on:
            self._journal.write(replace(handoff, slots=passed_on))
        else:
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
    text = yield from peer_calls.call(link, encode_command((b"CLUSTER", b"NODES")))
    rows = map(bytes.split, text.splitlines() if isinstance(text, bytes) else ())
    lines = {words[0]: words for words in rows if len(words) >= 8}
    target = lines.get(link.peer.id.encode())
    if target is None or not target[2].startswith(b"myself,master"):
        return False
    # In a line of CLUSTER NODES, the slots follow eight other fields.
    matches = filter(None, map(_match_range, lines.get(source.encode(), [])[8:]))
    ranges = [(int(match[1]), int(match[2] or match[1])) for match in matches]
    return not handoff.slots & ~ranges_to_bits((first, last) for first, last in ranges if first <= last)
