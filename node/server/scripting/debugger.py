"""The script debugger that `redis-cli --ldb` talks to.

The script is suspended while the debugger waits for its user, so other clients get BUSY instead of no reply.
Source lines, breakpoints and commands are handled here. Requests that need the script's stack go to the
interpreter (`lua/debugger.lua`).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol

from shoal.node.dataset.algorithms.numbers import parse_integer
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError, Reply, Status
from shoal.node.server.scripting.debugger_texts import HELP, human
from shoal.node.server.scripting.script_run import ScriptRun
from shoal.node.server.scripting.suspension import Suspension
from shoal.node.server.state.session import Session

if TYPE_CHECKING:
    from shoal.node.scripting.interpreter import DebugRequest

BREAKPOINTS_MAX = 64
SHOWN_BYTES = 256
MIN_SHOWN_BYTES = 60
SHOWN_ARGUMENTS = 10
LINES_AROUND = 5
INPUT_MAX_BYTES = 1 << 20
EVERYTHING = 1_000_000

_STEP = (b"s", b"step", b"n", b"next")
_CONTINUE = (b"c", b"continue")
_ABORT: DebugRequest = (b"abort", b"script aborted for user request")
_KILLED: DebugRequest = (b"abort", b"Script killed by user with SCRIPT KILL...")
_TOO_MUCH_INPUT: DebugRequest = (b"abort", b"max client buffer reached")
_UNKNOWN = b"<error> Unknown Redis Lua debugger command or wrong number of arguments."


class DebuggedCalls(Protocol):
    """The part of `ScriptCalls` that the debugger uses."""

    running: ScriptRun | None
    session: Session

    def call(self, argv: tuple[bytes, ...]) -> Reply: ...


class ScriptDebugger:
    """One debugging session. Implements the interpreter's `Debugger` protocol."""

    def __init__(
        self,
        calls: DebuggedCalls,
        suspension: Suspension,
        clock_ns: Callable[[], int],
        session: Session,
        body: bytes,
    ) -> None:
        self._calls = calls
        self._suspension = suspension
        self._clock_ns = clock_ns
        self.session = session
        self.lines = body.rstrip(b"\r\n").split(b"\n")
        self.line = 0
        """The line that is about to run."""
        self.steps = True
        """Whether to stop at the next line and show the commands called until then."""
        self.stop_requested = False
        """Set by `redis.breakpoint`."""
        self.breakpoints: list[int] = []
        self.commands: deque[Arguments] = deque()
        """Debugger commands that have not been handled yet."""
        self.has_user = True
        """False once the user has disconnected, or has broken the protocol."""
        self.max_bytes = SHOWN_BYTES
        """Longer values are trimmed. 0 means no limit."""
        self.hinted = False
        """Whether the user knows that values are trimmed."""
        self._output: list[bytes] = []
        """Lines that have not been sent yet."""

    # --- the user's side ---------------------------------------------------------------------------

    def input(self) -> None:
        """Parse new input from the user."""
        session = self.session
        self.commands.extend(session.parser.feed(bytes(session.read_ahead)))
        session.read_ahead.clear()
        if session.parser.error is not None:
            self.leave()
        elif self.commands or session.parser.buffered > INPUT_MAX_BYTES:
            self._suspension.wake()

    def leave(self) -> None:
        """Detach the user. The script runs on without stopping."""
        self.has_user = False
        self.steps = False
        self.stop_requested = False
        self.breakpoints = []
        self._suspension.wake()

    def _flush(self) -> None:
        """Send the collected lines to the user, as one array."""
        if not self.session.closing:
            self.session.send([Status(line.translate(_ONE_LINE)) for line in self._output])
        self._output = []

    def end(self, reply: Reply) -> None:
        """Send the script's reply and close the connection, which marks the end of the session."""
        self._output.append(b"<endsession>")
        self._flush()
        if not self.session.closing:
            self.session.send(reply)
            self.session.close_after_reply()

    # --- the script's side -------------------------------------------------------------------------

    def stops_at(self, line: int) -> bool:
        """Whether the script must stop before this line: for a step, a breakpoint or a kill.

        Shows the reason.
        """
        self.line = line
        run = self._calls.running
        if run is not None and run.killed:
            return True
        is_breakpoint = self.stop_requested or line in self.breakpoints
        if not self.has_user or not (self.steps or is_breakpoint):
            return False
        reason = b"step over"
        if is_breakpoint:
            reason = b"redis.breakpoint() called" if self.stop_requested else b"break point"
        self.steps = self.stop_requested = False
        self._output.append(b"* Stopped at %d, stop reason = %b" % (line, reason))
        self._show_line(line)
        return True

    def next_request(self) -> DebugRequest | None:
        """While the script is stopped, handle the user's commands and wait for more.

        Returns a request that only the interpreter can answer, or None when the script is to go on.
        """
        self._flush()
        run = self._calls.running
        while run is not None and not run.killed:
            if self.session.parser.buffered > INPUT_MAX_BYTES:
                return _TOO_MUCH_INPUT
            if self.commands:
                argv = self.commands.popleft()
                name = argv[0].lower()
                self.steps = name in _STEP
                if self.steps or name in _CONTINUE:
                    break
                request = self._handle(name, argv)
                if request is not None:
                    return request
                self._flush()
            elif not self.has_user:
                break
            else:
                self._suspension.wait()
        if run is None or run.killed:
            return _KILLED
        # Time spent waiting for the user does not count towards the script's limit.
        run.started_ns = self._clock_ns()
        run.is_busy = False
        return None

    def print_line(self, text: bytes) -> None:
        """Show a value, trimmed to `max_bytes`. The first time, add a hint on how to see all of it."""
        if self.max_bytes and len(text) > self.max_bytes:
            self._output.append(text[: self.max_bytes] + b" ...")
            if not self.hinted:
                self._output.append(
                    b"<hint> The above reply was trimmed. Use 'maxlen 0' to disable trimming."
                )
            self.hinted = True
        else:
            self._output.append(text)

    def print_frame(self, is_innermost: bool, name: bytes, line: int) -> None:
        self._output.append(b"%b %b:" % (b"In" if is_innermost else b"From", name))
        self._show_line(line)

    def say(self, text: bytes) -> None:
        """Show the output of `redis.debug`."""
        self._output.append(b"<debug> line %d: %b" % (self.line, text))

    def stop_soon(self) -> None:
        """`redis.breakpoint`: stop before the next line."""
        self.stop_requested = True

    def command_called(self, argv: Arguments) -> None:
        """While stepping, show a command that the script calls."""
        if self.steps:
            shown = b" ".join(argv[:SHOWN_ARGUMENTS])
            more = b" ... (%d more)" % (len(argv) - SHOWN_ARGUMENTS) if len(argv) > SHOWN_ARGUMENTS else b""
            self._output.append(b"<redis> " + shown + more)

    def command_refused(self, text: bytes) -> None:
        if self.steps:
            self._output.append(b"<error> " + text.removeprefix(b"ERR "))

    def command_answered(self, reply: Reply) -> None:
        if self.steps:
            if isinstance(reply, CommandError):
                self._output.append(b"<error> -" + reply.text)
            self.print_line(b"<reply> " + human(reply, self._calls.session.resp))

    # --- debugger commands -------------------------------------------------------------------------

    def _handle(self, name: bytes, argv: Arguments) -> DebugRequest | None:
        """Handle a debugger command, or return a request for the interpreter."""
        match name:
            case b"h" | b"help":
                self._output += HELP
            case b"l" | b"list":
                around = _number(argv, 1)
                context = _number(argv, 2) if len(argv) > 2 else LINES_AROUND
                self._list(around if around > 0 else self.line, context)
            case b"w" | b"whole":
                self._list(1, EVERYTHING)
            case b"b" | b"break":
                self._break(argv[1:])
            case b"m" | b"maxlen":
                self._set_max_bytes(argv)
            case b"r" | b"redis" if len(argv) > 1:
                self.steps = True  # so that the command and its reply are shown
                self._calls.call(tuple(argv[1:]))
                self.steps = False
            case b"p" | b"print":
                return (b"variable", argv[1]) if len(argv) == 2 else (b"variables", None)
            case b"t" | b"trace":
                return (b"trace", None)
            case b"e" | b"eval":
                return (b"eval", b" ".join(argv[1:]))
            case b"a" | b"abort":
                return _ABORT
            case _:
                self._output.append(_UNKNOWN)
        return None

    def _list(self, around: int, context: int) -> None:
        """Show the source lines within `context` lines of line `around`."""
        for line in range(1, len(self.lines) + 1):
            if abs(around - line) <= context:
                self._show_line(line)

    def _show_line(self, line: int) -> None:
        """Show a source line. `->` marks the one that is about to run, and `#` a breakpoint."""
        is_known = 0 < line <= len(self.lines)
        text = self.lines[line - 1] if is_known else b"<out of range source code line>"
        arrow = b"->" if line == self.line else b"  "
        mark = b"#" if line in self.breakpoints else b" "
        self._output.append(b"%b%b%-3d %b" % (arrow, mark, line, text))

    def _break(self, argv: Arguments) -> None:
        """Handle `break`: list the breakpoints, or set or remove those in `argv`."""
        if not argv and not self.breakpoints:
            self._output.append(b"No breakpoints set. Use 'b <line>' to add one.")
        elif not argv:
            self._output.append(b"%d breakpoints set:" % len(self.breakpoints))
            for line in self.breakpoints:
                self._show_line(line)
        for argument in argv:
            number = parse_integer(argument)
            if number is None:
                self._output.append(b"Invalid argument:'%b'" % argument)
            else:
                self._set_breakpoint(number)

    def _set_breakpoint(self, number: int) -> None:
        """A positive number sets a breakpoint, a negative one removes it, and zero removes all."""
        if number == 0:
            self.breakpoints = []
            self._output.append(b"All breakpoints removed.")
        elif number < 0:
            is_set = -number in self.breakpoints
            self.breakpoints = [line for line in self.breakpoints if line != -number]
            removed = b"Breakpoint removed." if is_set else b"No breakpoint in the specified line."
            self._output.append(removed)
        elif len(self.breakpoints) == BREAKPOINTS_MAX:
            self._output.append(b"Too many breakpoints set.")
        elif number > len(self.lines) or number in self.breakpoints:
            self._output.append(b"Wrong line number.")
        else:
            self.breakpoints.append(number)
            self._list(number, 1)

    def _set_max_bytes(self, argv: Arguments) -> None:
        """Handle `maxlen`: set the length at which values are trimmed, if one is given, and show it."""
        if len(argv) == 2:
            wanted = _number(argv, 1)
            self.max_bytes = max(wanted, MIN_SHOWN_BYTES) if wanted else 0
            self.hinted = True
        if self.max_bytes:
            self._output.append(b"<value> replies are truncated at %d bytes." % self.max_bytes)
        else:
            self._output.append(b"<value> replies are unlimited.")


def _number(argv: Arguments, position: int) -> int:
    """An argument as an integer, or 0 if it is missing or invalid."""
    return (parse_integer(argv[position]) or 0) if position < len(argv) else 0


_ONE_LINE = bytes.maketrans(b"\r\n", b"  ")
