"""A command that runs long lets the node go on in between.

A script is in the midst of C code, Lua code and the dispatcher's own frames when its time is up, and none of
these can return before it ends. So whatever may run a script runs in a greenlet: a stack of its own, which
`pause` leaves as it is, back to where the turn began it, and to which `go_on` returns in a later turn. A
script that ends soon by itself (`node/scripting/bounded_scripts.py`) has no need of that and runs where it
is. No other thread is involved, and nothing runs at the same time: who goes on, and when, is decided here.

While a command is suspended the gate is closed to others (see `Dispatcher`), what it has changed so far is
kept back from replicas, no picture of all data is begun, and when it goes on it finds the time at which it
began. A script that our primary's stream or an append-only file holds is suspended like a client's, and the
commands behind it wait (`ReplaySession`).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

from greenlet import getcurrent, greenlet

from shoal.node.dataset.expiry_mode import ExpiryMode
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import NO_REPLY, Reply
from shoal.node.server.clients.tracking import Tracking
from shoal.node.server.command_table import CommandTable
from shoal.node.server.context import ServerContext
from shoal.node.server.runner import CommandRunner
from shoal.node.server.session import Session

T = TypeVar("T")
PAUSED = object()
"""What comes from the worker when a body has not ended."""


class Raised:
    """What comes from the worker when a body ends with an exception."""

    def __init__(self, error: Exception) -> None:
        self.error = error


class Suspension:
    """Runs the commands of one server that may be suspended; at most one is."""

    def __init__(
        self,
        context: ServerContext,
        table: CommandTable,
        runner: CommandRunner,
        tracking: Tracking,
        on_end: Callable[[], None],
    ) -> None:
        self._context = context
        self._table = table
        self._runner = runner
        self._tracking = tracking
        self._on_end = on_end
        self._worker: greenlet | None = None
        """The stack on which bodies run."""
        self._is_worker_busy = False
        """A body runs there now, or is suspended."""
        self._session: Session | None = None
        """Whose command is suspended."""
        self._is_waiting = False
        """It goes on only when it is told to."""
        self.command: Arguments = []
        """Its words, as soon as they are told: see `spell`."""
        self._operations: list[tuple[int, tuple[bytes, ...] | Arguments]] = []
        self._now_ms = 0
        self._expiry_mode = ExpiryMode.DELETE
        self._began_ns = 0

    @property
    def is_suspended(self) -> bool:
        return self._session is not None

    @property
    def wants_turn(self) -> bool:
        """Whether the suspended command is to go on as soon as may be."""
        return self._session is not None and not self._is_waiting

    def run(self, session: Session, body: Callable[[T], Reply], argument: T) -> Reply:
        """Run a command's body; NO_REPLY if it was suspended, and the client is told when it ends."""
        if self._is_worker_busy:
            return body(argument)  # part of a transaction that is being run so already
        began_ns = self._runner.timer.started_ns
        worker = self._worker
        if worker is None:
            worker = self._worker = greenlet(self._work)
        self._is_worker_busy = True
        outcome = worker.switch(body, argument)
        if outcome is PAUSED:
            self._suspend(session, began_ns)
            return NO_REPLY
        self._is_worker_busy = False
        if type(outcome) is Raised:
            raise outcome.error
        return outcome  # type: ignore[no-any-return]

    def _work(self, body: Callable[[Any], Reply], argument: Any) -> None:
        """One body after the other: a stack that lasts is cheaper than one for each."""
        switch_back = getcurrent().parent.switch
        while True:
            outcome: Reply | Raised
            try:
                outcome = body(argument)
            except Exception as error:
                outcome = Raised(error)
            body, argument = switch_back(outcome)

    def _suspend(self, session: Session, began_ns: int) -> None:
        self._session, self._began_ns = session, began_ns
        self._save_state()
        session.propagated = []
        session.begin_suspension()
        self._context.gates.is_script_suspended = True

    def set_command(self, session: Session, argv: Arguments) -> None:
        """A client waits, for its suspended command perhaps, which it typed like this."""
        if session is self._session:
            self.command = argv

    def pause(self) -> None:
        """Called from within: let the node do other things. Returns when it is this command's turn again."""
        if getcurrent() is self._worker:
            getcurrent().parent.switch(PAUSED)

    def wait(self) -> None:
        """`pause`, for as long as nobody calls `wake`."""
        self._is_waiting = True
        self.pause()

    def wake(self) -> None:
        """What the suspended command waits for is there."""
        self._is_waiting = False

    def resume(self) -> None:
        """Run the suspended command until it pauses again or finishes."""
        worker, session = self._worker, self._session
        assert worker is not None and session is not None
        keyspace, propagation, tracking = self._context.keyspace, self._runner.propagation, self._tracking
        now_ms, keyspace.now_ms = keyspace.now_ms, self._now_ms
        expiry_mode, keyspace.expiry_mode = keyspace.expiry_mode, self._expiry_mode
        operations, propagation.operations = propagation.operations, self._operations
        tracking.running = session
        outcome = worker.switch()
        tracking.running = None
        if outcome is PAUSED:
            self._save_state()
        keyspace.now_ms, keyspace.expiry_mode = now_ms, expiry_mode
        propagation.operations = operations + propagation.operations
        if outcome is not PAUSED:
            self._finish(session, outcome)

    def _finish(self, session: Session, outcome: Reply | Raised) -> None:
        runner, entry = self._runner, self._table.look_up(self.command)
        assert entry is not None
        self._is_worker_busy, self._session = False, None
        reply = runner.failed(entry, outcome.error) if isinstance(outcome, Raised) else outcome
        changes = self._context.keyspace.changes  # the commands that it ran have recorded their own
        runner.after_call(session, entry, self.command, changes, self._began_ns, is_resumed=True)
        self._context.gates.is_script_suspended = False
        runner.finish_blocked(session, NO_REPLY if session.closing else reply)
        session.end_suspension(reply)
        self._on_end()

    def _save_state(self) -> None:
        """Keep back what the command has changed so far, and what it sees of the time."""
        propagation = self._runner.propagation
        self._operations, propagation.operations = propagation.operations, []
        self._now_ms, self._expiry_mode = self._context.keyspace.now_ms, self._context.keyspace.expiry_mode
