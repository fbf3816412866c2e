"""Starts the owner, runs the command, and returns its status when nothing is left."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from typing import IO, NoReturn

from shoal.cli.console.output import Printer
from shoal.cli.errors import CliError
from shoal.cli.local.current_run import VARIABLE
from shoal.cli.throwaway import process_tree
from shoal.cli.throwaway.door import encode, result_of
from shoal.support.processes import ProcessIdentity, identify

_CANNOT_RUN, _NOT_FOUND, _SIGNALED = 126, 127, 128
"""The statuses that shells use."""
_OWNER_DIED = "the process that owned the server has died"
_OF_KEYBOARD = (signal.SIGINT, signal.SIGQUIT)


def run_with_server(request: Mapping[str, object], command: Sequence[str]) -> int:
    """`request` has the fields of `kinds.Request`. Standard output belongs to the command alone."""
    endings = (*_OF_KEYBOARD, signal.SIGTERM, signal.SIGHUP)
    signals = {each for each in endings if signal.getsignal(each) != signal.SIG_IGN}  # as under nohup
    for number in signals:
        signal.signal(number, exit_once)
    signal.signal(signal.SIGCHLD, lambda *_: None)  # some systems discard a signal that has no handler
    # These two describe another server.
    environment = {
        name: value for name, value in os.environ.items() if name not in (VARIABLE, "REDISCLI_AUTH")
    }
    program, pipe = [sys.executable, "-P", "-m", "shoal.cli.throwaway.owner"], subprocess.PIPE
    with ExitStack() as cleanup:
        owner = subprocess.Popen(program, 0, stdin=pipe, stdout=pipe, env=environment, start_new_session=True)
        cleanup.enter_context(owner)
        cleanup.callback(owner.terminate)
        assert owner.stdin is not None and owner.stdout is not None
        owner.stdin.write(encode(request))
        environment |= result_of(owner.stdout.readline(), _OWNER_DIED)
        cleanup.callback(shutil.rmtree, environment[VARIABLE], ignore_errors=True)
        status = _run(command, environment, signals, owner.stdin)
        try:
            problems = result_of(owner.communicate()[0], _OWNER_DIED)
        except CliError as problem:
            problems = [str(problem)]
    for text in problems:
        _report(text)
    return status or int(bool(problems))


def exit_once(number: int, _frame: object) -> NoReturn:
    """A signal handler. A repetition does not interrupt the cleanup."""
    signal.signal(number, signal.SIG_IGN)
    sys.exit(_SIGNALED + number)


def _run(
    command: Sequence[str], environment: Mapping[str, str], signals: set[signal.Signals], owner: IO[bytes]
) -> int:
    """The signals stay blocked afterwards, when only the cleanup is left."""
    awaited = signals | {signal.SIGCHLD}
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, awaited)

    def prepare() -> None:
        # The child reports itself, so that the owner knows it whenever this process is killed.
        owner.write(encode(os.getpid()))
        for number in signals:
            signal.signal(number, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    try:
        child = subprocess.Popen(command, env=environment, close_fds=False, preexec_fn=prepare)
    except OSError as problem:
        _report(f"cannot run {command[0]}: {problem.strerror}")
        return _NOT_FOUND if isinstance(problem, FileNotFoundError) else _CANNOT_RUN
    signaled: set[ProcessIdentity] = set()
    while (status := child.poll()) is None:
        number, was_typed = _next_signal(awaited)
        if number != signal.SIGCHLD:
            signaled.update(family := process_tree.family_of(identify(child.pid)))
            if not was_typed:  # many programs take a second Ctrl-C as an order to skip their cleanup
                process_tree.send(family, number)
    process_tree.end(signaled)
    return status if status >= 0 else _SIGNALED - status


def _next_signal(awaited: set[signal.Signals]) -> tuple[signal.Signals, bool]:
    """Also says whether it was typed. The terminal has then sent it to the command too."""
    if sys.platform == "linux":
        info = signal.sigwaitinfo(awaited)
        is_from_kernel = info.si_code > 0
        return signal.Signals(info.si_signo), is_from_kernel and info.si_signo in _OF_KEYBOARD
    number = signal.Signals(signal.sigwait(awaited))  # macOS does not name the sender
    with suppress(OSError), open(os.ctermid(), "rb", buffering=0) as terminal:
        return number, number in _OF_KEYBOARD and os.tcgetpgrp(terminal.fileno()) == os.getpgrp()
    return number, False


def _report(text: str) -> None:
    with suppress(CliError):  # the terminal may be gone
        Printer(out=sys.stderr).error(text)
