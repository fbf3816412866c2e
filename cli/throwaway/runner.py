"""Starts the supervisor, runs the command, and returns its status when nothing is left."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import IO, Any, NoReturn

from shoal.cli.console.output import Printer
from shoal.cli.errors import CliError
from shoal.cli.local.current_run import CACERT_VARIABLE, VARIABLE
from shoal.cli.supervisor import process_tree
from shoal.cli.supervisor.control_socket import call, decode_reply, encode
from shoal.support.processes import ProcessIdentity, identify

# The exit statuses that shells use.
_CANNOT_RUN = 126
_NOT_FOUND = 127
_SIGNALED = 128

_SUPERVISOR = (sys.executable, "-P", "-m", "shoal.cli.throwaway.supervisor")
_SUPERVISOR_DIED = "the supervisor of the server has died"
_OF_ANOTHER_SERVER = (VARIABLE, CACERT_VARIABLE, "REDISCLI_AUTH")
"""The command does not inherit these variables, which an outer run may have set."""
_KEYBOARD_SIGNALS = (signal.SIGINT, signal.SIGQUIT)


def run_with_server(
    request: Mapping[str, object], words: Sequence[str], run: Callable[[Command], int]
) -> int:
    """Run a command with a throwaway server, and return the exit status of the run.

    `request` has the fields of `server.Request`. `run` is `Command.run`, or a function that adds checks.
    Standard output belongs to the command alone.
    """
    endings = (*_KEYBOARD_SIGNALS, signal.SIGTERM, signal.SIGHUP)
    signals = {each for each in endings if signal.getsignal(each) != signal.SIG_IGN}  # as under nohup
    for number in signals:
        signal.signal(number, exit_once)
    signal.signal(signal.SIGCHLD, lambda *_: None)  # some systems discard a signal that has no handler
    environment = {name: value for name, value in os.environ.items() if name not in _OF_ANOTHER_SERVER}
    with ExitStack() as cleanup:
        supervisor = subprocess.Popen(
            _SUPERVISOR,
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=environment,
            start_new_session=True,
        )
        cleanup.enter_context(supervisor)
        cleanup.callback(supervisor.terminate)
        assert supervisor.stdin is not None and supervisor.stdout is not None
        supervisor.stdin.write(encode(request))
        environment |= decode_reply(supervisor.stdout.readline(), _SUPERVISOR_DIED)
        cleanup.callback(shutil.rmtree, environment[VARIABLE], ignore_errors=True)
        status = run(Command(words, environment, signals, supervisor.stdin))
        try:
            problems = decode_reply(supervisor.communicate()[0], _SUPERVISOR_DIED)
        except CliError as problem:
            problems = [str(problem)]
    for text in problems:
        _report(text)
    return status or int(bool(problems))


def exit_once(number: int, _frame: object) -> NoReturn:
    """Exit on a signal, and ignore it from then on, so that a repetition cannot interrupt the cleanup."""
    signal.signal(number, signal.SIG_IGN)
    sys.exit(_SIGNALED + number)


class Command:
    """The user's command, with the environment of a running server."""

    def __init__(
        self,
        words: Sequence[str],
        environment: Mapping[str, str],
        signals: set[signal.Signals],
        supervisor: IO[bytes],
    ) -> None:
        self._words = words
        self._environment = environment
        self._signals = signals
        self._supervisor = supervisor
        self._original_mask = signal.pthread_sigmask(signal.SIG_BLOCK, ())
        self.was_interrupted = False

    def request(self, action: str, **arguments: object) -> Any:
        """Have the supervisor perform an action. Raises CliError."""
        return call(Path(self._environment[VARIABLE]), action, arguments, if_gone=_SUPERVISOR_DIED)

    def run(self) -> int:
        """Run the command, forward signals to it, and return its exit status.

        The signals stay blocked afterwards, so that they cannot interrupt the cleanup.
        """
        awaited = self._signals | {signal.SIGCHLD}
        signal.pthread_sigmask(signal.SIG_BLOCK, awaited)
        try:
            child = self._start()
        except OSError as problem:
            _report(f"cannot run {self._words[0]}: {problem.strerror}")
            return _NOT_FOUND if isinstance(problem, FileNotFoundError) else _CANNOT_RUN
        signaled: set[ProcessIdentity] = set()
        while (status := child.poll()) is None:
            number, was_typed = _next_signal(awaited)
            if number != signal.SIGCHLD:
                self.was_interrupted = True
                tree = process_tree.with_descendants(identify(child.pid))
                signaled.update(tree)
                if not was_typed:  # many programs take a second Ctrl-C as an order to skip their cleanup
                    process_tree.send(tree, number)
        process_tree.terminate(signaled)
        return status if status >= 0 else _SIGNALED - status

    def rerun(self, timeout: float) -> tuple[int | None, str]:
        """Run the command without a terminal. Returns its status, or None after the timeout, and its output.

        Its whole process group ends with it, because a worker that is left would disturb the next run.
        """
        signal.pthread_sigmask(signal.SIG_BLOCK, self._signals)  # an exit during the start would leak it
        with tempfile.TemporaryFile() as output:
            try:
                child = self._start(
                    stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True
                )
            except OSError as problem:
                raise CliError(f"cannot run {self._words[0]} again: {problem.strerror}") from None
            try:
                signal.pthread_sigmask(signal.SIG_SETMASK, self._original_mask)
                status = child.wait(timeout)
            except subprocess.TimeoutExpired:
                status = None
            finally:
                if child.poll() is None:
                    process_tree.terminate([identify(child.pid)])
                with suppress(ProcessLookupError, PermissionError):
                    os.killpg(child.pid, signal.SIGKILL)
                child.wait()
            output.seek(0)
            return status, output.read().decode(errors="replace")

    def _start(self, **options: Any) -> subprocess.Popen[bytes]:
        """Start the command with its usual signal handling, and tell the supervisor its pid."""

        def prepare() -> None:
            # The child reports itself, so that the supervisor knows it whenever this process is killed.
            self._supervisor.write(encode(os.getpid()))
            for number in self._signals:
                signal.signal(number, signal.SIG_DFL)
            signal.pthread_sigmask(signal.SIG_SETMASK, self._original_mask)

        return subprocess.Popen(
            self._words, env=self._environment, close_fds=False, preexec_fn=prepare, **options
        )


def _next_signal(awaited: set[signal.Signals]) -> tuple[signal.Signals, bool]:
    """Wait for a signal. Returns it, and whether it was typed, in which case the command has got it too."""
    if sys.platform == "linux":
        info = signal.sigwaitinfo(awaited)
        is_from_kernel = info.si_code > 0
        return signal.Signals(info.si_signo), is_from_kernel and info.si_signo in _KEYBOARD_SIGNALS
    number = signal.Signals(signal.sigwait(awaited))  # macOS does not name the sender
    with suppress(OSError), open(os.ctermid(), "rb", buffering=0) as terminal:
        return number, number in _KEYBOARD_SIGNALS and os.tcgetpgrp(terminal.fileno()) == os.getpgrp()
    return number, False


def _report(text: str) -> None:
    with suppress(CliError):  # the terminal may be gone
        Printer(out=sys.stderr).error(text)
