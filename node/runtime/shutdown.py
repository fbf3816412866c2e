"""Shutdown by command or signal: hand over, settle what the node owes, save a final snapshot, then stop.

A `Shutdown` request has the options of SHUTDOWN. Its `save` is True for SAVE, False for NOSAVE, and None if
the save points decide. The *handover* is the manual failover of SHUTDOWN FAILOVER. Each `obligations.owes_*`
names unfinished work that the exit should wait for, such as writes that a replica lacks. The *proxy* forwards
the commands of clients without cluster support to the primaries. A request `abandons_migrations` if it has
both NOW and FORCE.
"""

from __future__ import annotations

import signal
from collections.abc import Awaitable, Callable
from dataclasses import replace
from enum import Enum, auto
from typing import TYPE_CHECKING

import trio

from shoal.cluster.events import AboutToStop
from shoal.node.resp.replies import OK, CommandError
from shoal.node.runtime.system import SYSTEM
from shoal.node.server.commands.handover import Handover, begin_handover, owns_slots
from shoal.node.server.persistence.aof_state import AofMode
from shoal.node.server.state.client_pause import UNTIL_IT_ENDS
from shoal.node.server.state.effects import Shutdown

if TYPE_CHECKING:
    from shoal.node.runtime.disk.rdb_saver import RdbSaver
    from shoal.node.runtime.process.log import Log
    from shoal.node.server.server import Server
    from shoal.node.server.state.session import Session

FAILED = "ERR Errors trying to SHUTDOWN. Check logs."
ONLY_COPY = "The AOF lacks acknowledged writes ({fault}), and no healthy node is known to have them."
ONLY_COPY_ADVICE = "Repair the disk or add a replica. SHUTDOWN FORCE exits without those writes."
PROXY_WAIT_MS = 3000
"""A forwarded write takes a round trip, unless its primary hangs."""
ELECTION_WAIT_MS = 2000
"""After that, nodes.conf records that a silent candidate may have won."""


class _Stage(Enum):
    """What a shutdown is waiting for. The stages follow each other in this order."""

    HANDOVER = auto()
    """With FAILOVER. If it succeeds, the node shuts down as a replica."""
    IN_FLIGHT = auto()
    """The writes of the proxy, and the keys of MIGRATE."""
    REPLICAS = auto()
    """Writes are paused from here on."""
    AOF = auto()
    SNAPSHOT = auto()
    ELECTION = auto()
    """Last, because the node votes until then."""


class ShutdownSequence:
    """Runs at most one shutdown at a time. `node/server/obligations.py` explains its waits.

    `shutdown-timeout` and NOW limit only the wait for replicas. Redis would finish a running MIGRATE too,
    because it blocks in it. NOW together with FORCE waits for no other node, and SHUTDOWN ABORT cancels any
    stage.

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
        self._has_had_signal = False
        """Whether a signal has asked for the shutdown, so that a SIGINT is the second one."""
        self._request: Shutdown | None = None
        """The shutdown in progress."""
        self._stage: _Stage | None = None
        self._final_saves = 0
        """How many final saves have begun. Only the result of the latest counts."""
        self._has_stopped = False
        """Whether the exit is certain. Commands may still run until the node's tasks have ended."""
        self._handover: Handover | None = None
        self._proxy_until_ms = 0
        self._replicas_until_ms = 0
        self._elections_until_ms = 0
        self._waiting: list[Session] = []
        """The clients that are blocked in SHUTDOWN. They get a reply only if it fails or is aborted."""

    @property
    def has_begun(self) -> bool:
        return bool(self._signaled or self._request)

    def begin(self, request: Shutdown) -> None:
        """Start a shutdown. A further request replaces the one in progress only with NOW or FORCE.

        From the final snapshot on, none does. Its client only waits for the result.
        """
        server = self.server
        if request.waiting is not None:
            self._waiting.append(request.waiting)
        if self._stage in (_Stage.SNAPSHOT, _Stage.ELECTION):
            return
        self.log.notice("User requested shutdown...")
        self._abort_blocking_sync()
        if server.loading:
            request = replace(request, save=False, now=True, failover=False)
        if self._request is None:
            self._handover = begin_handover(server) if request.failover else None
            self._stage = _Stage.HANDOVER
        elif request.now:
            self._handover = None
        elif not request.force:
            return
        if request.save is None and self._request is not None and self._request.save:
            request = replace(request, save=True)  # only NOSAVE revokes an earlier SAVE
        self._request = request
        self._advance(request)

    def _abort_blocking_sync(self) -> None:
        """Abort a full sync that has put the node into LOADING, as `repl-diskless-load swapdb` does.

        No final snapshot is saved during loading. But the old dataset is whole, and may have unsaved writes.
        """
        link = self.server.replication.primary_link
        if link is not None and link.incoming is not None and link.incoming.blocks_clients:
            link.drop("Aborting the full sync because of the shutdown")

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
        now = request.now or self._request is not None
        self._signaled = replace(request, now=now)
        self._has_had_signal = True

    def _exit_during_save(self) -> bool:
        """On SIGINT after another signal, exit without finishing the last AOF or snapshot.

        Returns False in any other stage, and for the first signal.
        """
        if not self._has_had_signal or self._stage not in (_Stage.AOF, _Stage.SNAPSHOT):
            return False
        self.log.warning("You insist... exiting now.")
        self.snapshots.abort()
        self.stop()
        return True

    def tick(self) -> None:
        """Start a scheduled shutdown, and advance the one in progress.

        A snapshot cannot start during a script, because it would hold half of the script's writes. An endless
        script needs SCRIPT KILL or SHUTDOWN NOSAVE.
        """
        if self._signaled is not None and not self._waits_for_script(self._signaled):
            request = self._signaled
            self._signaled = None
            self.begin(request)
        elif self._request is not None:
            self._advance(self._request)

    def _waits_for_script(self, request: Shutdown) -> bool:
        """Whether the shutdown needs a snapshot or a first AOF, which a running script prevents."""
        lacks_aof = self.server.aof.state is AofMode.WAITING and request.save is not False
        needs_snapshot = self._should_save(request) or (lacks_aof and not self.server.loading)
        return needs_snapshot and not self.server.rdb.can_snapshot

    def abort(self, session: Session) -> None:
        """Cancel the scheduled or running shutdown for SHUTDOWN ABORT, and reply to `session`.

        Once the node has stopped, there is no reply. Writes must stay paused, because its files are final.
        """
        if self._has_stopped:
            return
        if not self.has_begun:
            self.server.blocked.end_wait(session, CommandError("ERR No shutdown in progress."))
            return
        if self._stage is _Stage.SNAPSHOT:
            self.snapshots.abort()
        self.log.notice("Shutdown manually aborted.")
        self._cancel()
        self.server.blocked.end_wait(session, OK)

    def _advance(self, request: Shutdown) -> None:
        """Pass through all stages that have nothing left to wait for."""
        if self._stage is _Stage.HANDOVER:
            self._await_handover(request)
        if self._stage is _Stage.IN_FLIGHT:
            self._await_in_flight(request)
        if self._stage is _Stage.REPLICAS:
            self._await_replicas(request)
        if self._stage is _Stage.AOF:
            self._await_aof(request)
        elif self._stage is _Stage.SNAPSHOT and self.server.context.disk_watch.is_hung:
            self.snapshots.abort()
            self._end_final_save(request, is_saved=False)
        elif self._stage is _Stage.ELECTION and self.server.obligations.owes_aof and not request.force:
            self._stage = _Stage.AOF  # CONFIG SET has enabled it meanwhile
        elif self._stage is _Stage.ELECTION:
            self._await_elections()

    def _await_handover(self, request: Shutdown) -> None:
        """Go on to IN_FLIGHT once the handover, if there is one, has succeeded or failed.

        With SAFE, the shutdown fails instead if the node still owns slots, unless it has FORCE.
        """
        server = self.server
        if (handover := self._handover) is not None:
            if not handover.is_over(server) or self._waits_for_script(request):
                return
            if server.is_primary:
                self.log.warning(f"Replica {handover.successor.id} did not take over before the shutdown.")
        if request.safe and owns_slots(server):
            if not request.force:
                self._fail("This primary owns slots, so it is not safe to shut down. Can't exit.")
                return
            self.log.warning("This primary owns slots, so it is not safe to shut down. Exit anyway.")
        self._stage = _Stage.IN_FLIGHT
        self._proxy_until_ms = server.keyspace.steady_ms + PROXY_WAIT_MS
        server.pause.shutdown_is_pending = True  # new MIGRATEs and the proxy's writes wait from now on
        if server.obligations.owes_deletions:
            self.log.notice("Waiting for MIGRATE to end before shutting down.")

    def _await_in_flight(self, request: Shutdown) -> None:
        """Go on to REPLICAS, which pauses writes, once no forwarded write and no key is in flight."""
        server = self.server
        has_time = server.keyspace.steady_ms < self._proxy_until_ms
        awaits_proxy = has_time and server.obligations.owes_proxy_replies
        if (awaits_proxy or server.obligations.owes_deletions) and not request.abandons_migrations:
            return
        if self._waits_for_script(request):
            return  # the script has waited for the same keys
        if server.durable is not None:
            server.durable.mark_writes()  # ask the replicas to confirm the last writes, before the pause
        seconds = 0 if request.now else server.config.shutdown_timeout
        self._stage = _Stage.REPLICAS
        self._replicas_until_ms = server.keyspace.steady_ms + seconds * 1000
        if seconds and server.obligations.owes_replicas:
            self.log.notice(f"Waiting up to {seconds} seconds for replicas before shutting down.")

    def _await_replicas(self, request: Shutdown) -> None:
        """Pause writes, and go on to AOF once the replicas have caught up or their time is over.

        It also waits until the sources of MIGRATE have been sent the replies for the keys that are stored
        here.
        """
        server = self.server
        has_time = not request.now and server.keyspace.steady_ms < self._replicas_until_ms
        if has_time and server.obligations.owes_replicas:
            server.pause.shutdown_until_ms = self._replicas_until_ms
            return
        server.pause.shutdown_until_ms = UNTIL_IT_ENDS
        if server.obligations.owes_import_replies and not request.abandons_migrations:
            return
        self._log_replica_lag()
        self._stage = _Stage.AOF
        if server.obligations.owes_aof and request.force:
            self.log.warning("Writing initial AOF. Exit anyway.")
        elif server.obligations.owes_aof:
            self.log.notice("Writing the initial AOF before exiting.")

    def _await_aof(self, request: Shutdown) -> None:
        """Wait for the first rewrite of the AOF, unless forced. Then save the final snapshot, or skip it."""
        self._abort_blocking_sync()  # one may have begun before the pause
        if self.server.obligations.owes_aof and not request.force:
            self.snapshots.abort()  # the rewrite would wait for it
        elif self._should_save(request):
            self._save_final(request)
        elif self._check_other_copy(request):
            self._stop_after_elections()

    def _check_other_copy(self, request: Shutdown) -> bool:
        """Flush the AOF, and return whether the node may exit without losing acknowledged writes.

        If they exist only in this node's memory, the shutdown is cancelled. FORCE and NOSAVE accept the loss.
        """
        self._sync_aof()
        fault = self.server.obligations.why_only_in_memory()
        if not fault:
            return True
        problem = ONLY_COPY.format(fault=fault)
        if request.force or request.save is False:
            self.log.warning(f"{problem} Exit anyway.")
            return True
        self._fail(f"{problem} Can't exit. {ONLY_COPY_ADVICE}", f"{FAILED} {problem} {ONLY_COPY_ADVICE}")
        return False

    def _stop_after_elections(self) -> None:
        """Enter the last stage: ask the candidates of any open elections for their results, then stop.

        An election is *open* while a replica may still win with votes that it has already requested. Without
        the result, this node could not confirm that replica's primary after its restart.
        """
        server = self.server
        self._stage = _Stage.ELECTION
        self._elections_until_ms = server.keyspace.steady_ms + ELECTION_WAIT_MS
        if server.cluster is not None and server.obligations.owes_election_result:
            server.cluster.step(AboutToStop(ELECTION_WAIT_MS))
        self._await_elections()

    def _await_elections(self) -> None:
        """Stop the node once no election is open, or the time for that is over."""
        has_time = self.server.keyspace.steady_ms < self._elections_until_ms
        if not (has_time and self.server.obligations.owes_election_result):
            self.stop()

    def stop(self) -> None:
        """Stop the node once everything is saved."""
        self._has_stopped = True
        if self.server.durable is not None:
            self.server.durable.stop()  # a restart checks its files against the position in nodes.conf
        elif self.server.cluster is not None:
            self.server.cluster.report_progress()  # nodes.conf says whether the files are current
        self._stop()

    def _should_save(self, request: Shutdown) -> bool:
        """Whether to save a final snapshot. A partly loaded dataset must not replace the complete file."""
        is_wanted = bool(self.server.config.save) if request.save is None else request.save
        return is_wanted and not self.server.loading

    def restart_final_save(self) -> None:
        """Begin the final save again, if there is one, after a command has aborted it."""
        if self._has_stopped or self.server.loading:
            return
        if self._stage is _Stage.SNAPSHOT and self._request is not None:
            self._save_final(self._request)

    def _save_final(self, request: Shutdown) -> None:
        """Write the final snapshot. Writes stay paused, because the snapshot would miss them."""
        server = self.server
        self.log.notice("Saving the final RDB snapshot before exiting.")
        self._stage = _Stage.SNAPSHOT
        self.snapshots.abort()
        save = self.snapshots.begin(None, is_last=True)
        was_replica = not server.is_primary
        self._final_saves += 1
        number = self._final_saves

        async def run() -> None:
            saved = save is not None and await self.snapshots.run(save, None)
            if self._request is not request or self._final_saves != number:
                return  # aborted or restarted
            if saved and was_replica and server.is_primary:
                # It will restart as the primary, so the snapshot needs its new replication history.
                self._save_final(request)
            else:
                self._end_final_save(request, is_saved=saved)

        self._start(run)

    def _end_final_save(self, request: Shutdown, *, is_saved: bool) -> None:
        """Go on to the last stage after the final snapshot. If that has failed, only FORCE exits."""
        if not (is_saved or request.force):
            self._fail("Error trying to save the DB, can't exit.")
        elif self.server.obligations.owes_aof and not request.force:
            self._stage = _Stage.AOF  # CONFIG SET has enabled it meanwhile
        elif self._check_other_copy(request):
            self.server.rdb.has_final_snapshot = is_saved  # without an AOF, the files now count as current
            self._stop_after_elections()

    def _fail(self, reason: str, error: str = FAILED) -> None:
        """Log `reason` and cancel the shutdown. The waiting clients get `error`."""
        self.log.warning(reason)
        self.log.warning("Errors trying to shut down the server. Check the logs for more information.")
        self._cancel(error)

    def _cancel(self, error: str = FAILED) -> None:
        """Keep running: fail the waiting SHUTDOWN commands and resume paused clients."""
        self._signaled = self._request = self._stage = None
        self._has_had_signal = False
        self.server.rdb.has_final_snapshot = False
        self.server.pause.shutdown_is_pending = False
        self.server.pause.shutdown_until_ms = 0
        waiting = self._waiting
        self._waiting = []
        for session in waiting:
            if session.blocked is not None:
                self.server.blocked.end_wait(session, CommandError(error))
        self.server.blocked.resume_paused()

    def _log_replica_lag(self) -> None:
        """Log each replica that lacks writes, and how many are in sync."""
        server = self.server
        replicas = server.obligations.replicas()
        if not replicas:
            return
        behind = server.obligations.replicas_behind()
        for replica in behind:
            missing = server.replication.history.offset - replica.acked_offset
            self.log.warning(
                f"Lagging replica {replica.host}:{replica.port} reported offset {missing} behind master,"
                f" lag={replica.lag_seconds(server.keyspace.steady_ms)}, state={replica.reported_state}."
            )
        in_sync = len(replicas) - len(behind)
        self.log.notice(f"{in_sync} of {len(replicas)} replicas are in sync when shutting down.")
