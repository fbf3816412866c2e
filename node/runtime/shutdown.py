"""Shutdown by command or signal: hand over or wait for the replicas, save a final snapshot, then stop."""

from __future__ import annotations

import signal
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import TYPE_CHECKING

import trio

from shoal.node.resp.replies import OK, CommandError
from shoal.node.runtime.system import SYSTEM
from shoal.node.server.commands.handover import Handover, begin_handover, owns_slots
from shoal.node.server.persistence.aof_state import AofMode
from shoal.node.server.replication.only_copy import why_only_in_memory
from shoal.node.server.state.client_pause import UNTIL_IT_ENDS
from shoal.node.server.state.effects import Shutdown

if TYPE_CHECKING:
    from shoal.node.runtime.disk.rdb_saver import RdbSaver
    from shoal.node.runtime.process.log import Log
    from shoal.node.server.server import Server
    from shoal.node.server.state.session import Session
    from shoal.node.server.writes.replica import Replica

FAILED = "ERR Errors trying to SHUTDOWN. Check logs."
ONLY_COPY = "The AOF lacks acknowledged writes ({fault}), and no healthy node is known to have them."
ONLY_COPY_ADVICE = "Repair the disk or add a replica. SHUTDOWN FORCE exits without those writes."


class ShutdownSequence:
    """Runs at most one shutdown at a time.

    How it arises: a primary acknowledges a write before its replicas have it. If it then exits, a lagging
    replica takes over, and the write is lost although nothing failed.
    The rule: the request pauses writes, and the process exits once every replica has acknowledged the whole
    replication stream.
    Why it ends: the wait lasts at most `shutdown-timeout` seconds. SHUTDOWN ABORT cancels it.

    With FAILOVER, a handover comes first. If it succeeds, the node shuts down as a replica.

    The final snapshot is written in slices like any other. Meanwhile the node still serves reads, replicas
    and the cluster bus, and reacts to a second SIGINT.
    """

    def __init__(
        self,
        server: Server,
        log: Log,
        snapshots: RdbSaver,
        sync_aof: Callable[[], None],
        stop: Callable[[], None],
        start: Callable[[Callable[[], Awaitable[None]]], None],
    ) -> None:
        self.server = server
        self.log = log
        self.snapshots = snapshots
        self._sync_aof = sync_aof
        self._stop = stop
        self._start = start
        """Runs a function in a new task, then finishes a turn."""
        self._signaled: Shutdown | None = None
        """A signal's request, until the next tick."""
        self._handing_over: tuple[Handover, Shutdown] | None = None
        self._pending: Shutdown | None = None
        self._saving: Shutdown | None = None
        self._waiting: list[Session] = []

    @property
    def has_begun(self) -> bool:
        return bool(self._signaled or self._handing_over or self._pending or self._saving)

    def begin(self, request: Shutdown) -> None:
        """Shut down once the replicas have caught up. NOW skips the wait, even one already in progress."""
        server = self.server
        if request.waiting is not None:
            self._waiting.append(request.waiting)
        if self._saving is not None:
            return
        self.log.notice("User requested shutdown...")
        if server.durable is not None:
            server.durable.mark_writes()
        if server.loading:
            request = replace(request, save=False, now=True, failover=False)
        if self._handing_over is not None:
            if not request.now:
                return
        elif request.failover and self._pending is None and (handover := begin_handover(server)):
            self._handing_over = handover, request
            return
        self._wait_for_replicas(request)

    def _wait_for_replicas(self, request: Shutdown) -> None:
        server, self._handing_over = self.server, None
        if request.safe and owns_slots(server):
            if not request.force:
                self._fail("This primary owns slots, so it is not safe to shut down. Can't exit.")
                return
            self.log.warning("This primary owns slots, so it is not safe to shut down. Exit anyway.")
        seconds = server.config.shutdown_timeout
        if request.now or not seconds or not self._must_wait():
            self._save_and_stop(request)
        elif self._pending is None:
            self.log.notice(f"Waiting up to {seconds} seconds for replicas before shutting down.")
            self._pending = request
            server.pause.shutdown_until_ms = server.keyspace.steady_ms + seconds * 1000

    async def handle_signals(self, request_tick: Callable[[], None]) -> None:
        """Shut down on SIGTERM and SIGINT, as `shutdown-on-sigterm` and `shutdown-on-sigint` specify."""
        config = self.server.config
        with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
            async for number in signals:
                is_sigterm = number == signal.SIGTERM
                options = config.shutdown_on_sigterm if is_sigterm else config.shutdown_on_sigint
                self.log.warning(f"Received {signal.Signals(number).name} scheduling shutdown...")
                SYSTEM.update_clocks(self.server.keyspace)
                if is_sigterm or not self._exit_during_save():
                    self.schedule(Shutdown.with_options(None, options))
                    request_tick()

    def schedule(self, request: Shutdown) -> None:
        """Start the shutdown at the next tick. A second signal skips the wait for replicas."""
        now = request.now or self._pending is not None or self._handing_over is not None
        self._signaled = replace(request, now=now)

    def _exit_during_save(self) -> bool:
        """Abandon the final snapshot and exit, on a second SIGINT. Return False if none is in progress."""
        if self._saving is None:
            return False
        self.log.warning("You insist... exiting now.")
        self.snapshots.abort()
        self.stop()
        return True

    def tick(self) -> None:
        """Start a scheduled shutdown, and proceed once the wait for replicas is over.

        A snapshot cannot start during a script, because it would hold half of the script's writes. An endless
        script needs SCRIPT KILL or SHUTDOWN NOSAVE.
        """
        if self._signaled is not None and self._waits_for_script(self._signaled):
            return
        if self._signaled is not None:
            request, self._signaled = self._signaled, None
            self.begin(request)
        if self._handing_over is not None:
            self._continue_after_handover(*self._handing_over)
        if self._saving is not None and self.server.context.disk_watch.is_hung:
            self.snapshots.abort()
            self._end_final_save(self._saving, is_saved=False)
        if self._pending is None:
            return
        if self._must_wait() and self.server.keyspace.steady_ms < self.server.pause.shutdown_until_ms:
            return
        self._save_and_stop(self._pending)

    def _continue_after_handover(self, handover: Handover, request: Shutdown) -> None:
        if handover.is_over(self.server) and not self._waits_for_script(request):
            if self.server.is_primary:
                self.log.warning(f"Replica {handover.successor.id} did not take over before the shutdown.")
            self._wait_for_replicas(request)

    def _waits_for_script(self, request: Shutdown) -> bool:
        return self._should_save(request) and not self.server.rdb.can_snapshot

    def abort(self, session: Session) -> None:
        """SHUTDOWN ABORT."""
        if not (self._signaled or self._handing_over or self._pending or self._saving):
            self.server.blocked.end_wait(session, CommandError("ERR No shutdown in progress."))
            return
        if self._saving is not None:
            self.snapshots.abort()
        self.log.notice("Shutdown manually aborted.")
        self._cancel()
        self.server.blocked.end_wait(session, OK)

    def _save_and_stop(self, request: Shutdown) -> None:
        aof = self.server.aof
        self._log_replica_lag()
        if aof.state is AofMode.WAITING and aof.rewriting_since is not None:
            if not request.force:
                self._fail("Writing initial AOF, can't exit.")
                return
            self.log.warning("Writing initial AOF. Exit anyway.")
        if self._should_save(request):
            self._save_final(request)
        elif self._check_other_copy(request):
            self.stop()

    def _check_other_copy(self, request: Shutdown) -> bool:
        """Cancel the shutdown and return False if it would lose writes. FORCE and NOSAVE accept the loss."""
        server = self.server
        self._sync_aof()
        fault = why_only_in_memory(server.context, server.aof, server.replication)
        if not fault:
            return True
        problem = ONLY_COPY.format(fault=fault)
        if request.force or request.save is False:
            self.log.warning(f"{problem} Exit anyway.")
            return True
        self._fail(f"{problem} Can't exit. {ONLY_COPY_ADVICE}", f"{FAILED} {problem} {ONLY_COPY_ADVICE}")
        return False

    def stop(self) -> None:
        """Stop the node once everything is saved."""
        if self.server.durable is not None:
            self.server.durable.stop()
        elif self.server.cluster is not None:
            self.server.cluster.report_progress()  # nodes.conf says whether the files are current
        self._stop()

    def _should_save(self, request: Shutdown) -> bool:
        """Whether to save a final snapshot. A partly loaded dataset must not replace the complete file."""
        is_wanted = bool(self.server.config.save) if request.save is None else request.save
        return is_wanted and not self.server.loading

    def _save_final(self, request: Shutdown) -> None:
        """Write the final snapshot. Writes stay paused, because the snapshot would miss them."""
        server = self.server
        self.log.notice("Saving the final RDB snapshot before exiting.")
        self._pending, self._saving = None, request
        server.pause.shutdown_until_ms = UNTIL_IT_ENDS
        self.snapshots.abort()
        save = self.snapshots.begin(None, is_last=True)
        was_replica = not server.is_primary

        async def run() -> None:
            saved = save is not None and await self.snapshots.run(save, None)
            if self._saving is not request:
                return  # aborted
            if saved and was_replica and server.is_primary:
                # It will restart as the primary, and the snapshot lacks what it has replicated meanwhile.
                self._save_final(request)
            else:
                self._end_final_save(request, is_saved=saved)

        self._start(run)

    def _end_final_save(self, request: Shutdown, *, is_saved: bool) -> None:
        if not (is_saved or request.force):
            self._fail("Error trying to save the DB, can't exit.")
        elif self._check_other_copy(request):
            self.server.rdb.has_final_snapshot = is_saved
            self.stop()

    def _fail(self, reason: str, error: str = FAILED) -> None:
        self.log.warning(reason)
        self.log.warning("Errors trying to shut down the server. Check the logs for more information.")
        self._cancel(error)

    def _cancel(self, error: str = FAILED) -> None:
        """Keep running: fail the waiting SHUTDOWN commands and resume paused clients."""
        self._signaled = self._handing_over = self._pending = self._saving = None
        self.server.pause.shutdown_until_ms = 0
        waiting, self._waiting = self._waiting, []
        for session in waiting:
            if session.blocked is not None:
                self.server.blocked.end_wait(session, CommandError(error))
        self.server.blocked.resume_paused()

    def _must_wait(self) -> bool:
        """A held reply of durable mode waits even for an absent replica. It may be a job that was popped."""
        return bool(self._replicas_behind() or self.server.context.awaiting_confirmation)

    def _replicas_behind(self) -> list[Replica]:
        """Return the online replicas that lag. Only a primary waits for its replicas."""
        replication = self.server.replication
        if not self.server.is_primary:
            return []
        offset = replication.history.offset
        return [
            replica
            for replica in replication.stream.attached
            if replica.is_online and not replica.has_applied(offset)
        ]

    def _log_replica_lag(self) -> None:
        online = sum(replica.is_online for replica in self.server.replication.stream.attached)
        if not online or not self.server.is_primary:
            return
        behind, steady_ms = self._replicas_behind(), self.server.keyspace.steady_ms
        for replica in behind:
            missing = self.server.replication.history.offset - replica.acked_offset
            self.log.warning(
                f"Lagging replica {replica.host}:{replica.port} reported offset {missing} behind master,"
                f" lag={replica.lag_seconds(steady_ms)}, state={replica.state.value}."
            )
        self.log.notice(f"{online - len(behind)} of {online} replicas are in sync when shutting down.")
