"""Starts and ends a node's drains (`drain.py`): for SHUTDOWN or a signal, and for a removal."""

from __future__ import annotations

import signal
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import TYPE_CHECKING

import trio

from shoal.node.resp.replies import OK, CommandError
from shoal.node.runtime.disk.final_snapshot import FinalSnapshot
from shoal.node.runtime.drain import FAILED, CannotExit, NodeDrain, waits_for_script
from shoal.node.runtime.system import SYSTEM
from shoal.node.server.state.arbiter import DatasetJob
from shoal.node.server.state.client_pause import Occasion
from shoal.node.server.state.effects import Shutdown

if TYPE_CHECKING:
    from shoal.node.runtime.disk.aof_appender import AofAppender
    from shoal.node.runtime.disk.rdb_saver import RdbSaver
    from shoal.node.runtime.process.log import Log
    from shoal.node.server.server import Server
    from shoal.node.server.state.session import Session


class ShutdownSequence:
    """Takes the requests to stop, runs at most one drain for them, and exits when that is complete.

    Meanwhile the node still serves reads, replicas and the cluster bus. SHUTDOWN ABORT cancels the drain.
    """

    def __init__(
        self,
        server: Server,
        log: Log,
        snapshots: RdbSaver,
        aof: AofAppender,
        stop: Callable[[], None],
        start: Callable[[Callable[[], Awaitable[None]]], None],
    ) -> None:
        self.server = server
        self.log = log
        self.snapshots = snapshots
        self._aof = aof
        self._stop = stop
        self._start = start
        """Runs a function in a new task, then finishes a turn."""
        self._signaled: Shutdown | None = None
        """A signal's request, until the next tick."""
        self._has_had_signal = False
        """Whether a signal has asked for the shutdown, so that a SIGINT is the second one."""
        self._drain: NodeDrain | None = None
        self._removal: NodeDrain | None = None
        self._has_stopped = False
        """Whether the exit is certain. Commands may still run until the node's tasks have ended."""
        self._waiting: list[Session] = []
        """The clients that are blocked in SHUTDOWN. They get a reply only if it fails or is aborted."""

    @property
    def has_begun(self) -> bool:
        return bool(self._signaled or self._drain)

    @property
    def needs_ticks(self) -> bool:
        return self.has_begun or (self._removal is not None and bool(self.server.obligations.plain_clients))

    def begin(self, request: Shutdown) -> None:
        """Start a shutdown. A further request replaces the one in progress only with NOW or FORCE.

        None does while only the final snapshot is left. Its client just waits for the result.
        """
        drain = self._drain
        if request.waiting is not None:
            self._waiting.append(request.waiting)
        if self._has_stopped or (drain is not None and drain.awaits_only_snapshot):
            return
        self.log.notice("User requested shutdown...")
        self.server.arbiter.make_way(DatasetJob.SHUTDOWN)
        if self.server.arbiter.is_refused(DatasetJob.FINAL_SAVE):
            request = replace(request, save=False, now=True, failover=False)
        if drain is None:
            self._drain = self._new_drain(Occasion.STOP, request)
        elif request.now or request.force:
            drain.replace_request(request)
        self._advance()

    def follow_membership(self, *, is_removed: bool) -> None:
        """Drain a node that has left its cluster, and let it serve again once it has joined one."""
        if is_removed and self._removal is None:
            self._removal = self._new_drain(Occasion.REMOVAL, Shutdown.with_options(None, ()))
            self._removal.advance()
        elif not is_removed and self._removal is not None:
            self._removal.cancel()
            self._removal = None

    def _new_drain(self, occasion: Occasion, request: Shutdown) -> NodeDrain:
        snapshot = FinalSnapshot(self.snapshots, self._start, on_end=self._advance)
        return NodeDrain(occasion, request, self.server, self.snapshots, snapshot, self._aof)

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
        now = request.now or self._drain is not None
        self._signaled = replace(request, now=now)
        self._has_had_signal = True

    def _exit_during_save(self) -> bool:
        """On SIGINT after another signal, exit without finishing the last AOF or snapshot.

        Returns False for the first signal, and while the node waits for anything else.
        """
        drain = self._drain
        if not self._has_had_signal or drain is None or not drain.awaits_only_files:
            return False
        self.log.warning("You insist... exiting now.")
        self.snapshots.abort()
        self.stop()
        return True

    def tick(self) -> None:
        """Start a scheduled shutdown, and advance the drains in progress."""
        if self._removal is not None:
            self._removal.advance()
        if self._signaled is not None and not waits_for_script(self.server, self._signaled):
            request = self._signaled
            self._signaled = None
            self.begin(request)
        else:
            self._advance()

    def abort(self, session: Session) -> None:
        """Cancel the scheduled or running shutdown for SHUTDOWN ABORT, and reply to `session`.

        Once the node has stopped, there is no reply. Writes must stay paused, because its files are final.
        """
        if self._has_stopped:
            return
        if not self.has_begun:
            self.server.blocked.end_wait(session, CommandError("ERR No shutdown in progress."))
            return
        self.log.notice("Shutdown manually aborted.")
        self._cancel()
        self.server.blocked.end_wait(session, OK)

    def _advance(self) -> None:
        """Stop the node if its drain is complete, and keep it running if that has failed."""
        if self._drain is None or self._has_stopped:
            return
        try:
            is_complete = self._drain.advance()
        except CannotExit as refusal:
            self.log.warning(refusal.reason)
            self.log.warning("Errors trying to shut down the server. Check the logs for more information.")
            self._cancel(refusal.error)
            return
        if is_complete:
            self.stop()

    def stop(self) -> None:
        """Stop the node. Only this records a clean stop, so a cancelled drain leaves no such record."""
        self._has_stopped = True
        self.snapshots.discard_if_incidental()
        if self.server.durable is not None:
            self.server.durable.stop()  # a restart checks its files against the position in nodes.conf
        elif self.server.cluster is not None:
            self.server.cluster.report_progress()  # nodes.conf says whether the files are current
        self._stop()

    def _cancel(self, error: str = FAILED) -> None:
        """Keep running: fail the waiting SHUTDOWN commands and resume paused clients."""
        if self._drain is not None:
            self._drain.cancel()
        self._signaled = self._drain = None
        self._has_had_signal = False
        waiting = self._waiting
        self._waiting = []
        for session in waiting:
            if session.blocked is not None:
                self.server.blocked.end_wait(session, CommandError(error))
