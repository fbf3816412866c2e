"""Keeps the threads of a test that has failed halfway from harming the rest of the session."""

from __future__ import annotations

import re
import threading
from collections.abc import Callable
from contextlib import suppress

import pytest

from shoal.cli.embedded.errors import Error
from shoal.cli.embedded.process import NodeProcess

_JOIN_SECONDS = 1.0


def blocked_clients() -> set[tuple[NodeProcess, str]]:
    found = set()
    for process in list(NodeProcess.instances):
        with suppress(Error):
            ids = re.findall(r"^id=(\d+) .* flags=\w*b", process.call("CLIENT", "LIST").text, re.MULTILINE)
            found |= {(process, number) for number in ids}
    return found


class RerunThreads:
    """Those that start until `patch` is undone. They are daemons, so that none can keep pytest alive."""

    def __init__(self, patch: pytest.MonkeyPatch, takes_error: Callable[[BaseException], bool]) -> None:
        self._threads: list[threading.Thread] = []
        self._are_abandoned = False
        usual_start, usual_hook = threading.Thread.start, threading.excepthook

        def start(thread: threading.Thread) -> None:
            thread.daemon = True
            usual_start(thread)
            self._threads.append(thread)

        def on_error(ending: threading.ExceptHookArgs) -> None:
            if not (self._are_abandoned or (ending.exc_value and takes_error(ending.exc_value))):
                usual_hook(ending)

        patch.setattr(threading.Thread, "start", start)
        patch.setattr(threading, "excepthook", on_error)

    def abandon(self, spared: set[tuple[NodeProcess, str]]) -> None:
        """End their blocking commands with an error, or they would take the elements of later tests."""
        self._are_abandoned = True
        alive = [thread for thread in self._threads if thread.is_alive()]
        if alive and (clients := blocked_clients() - spared):
            for process, number in clients:
                with suppress(Error):
                    process.call("CLIENT", "UNBLOCK", number, "ERROR")
            for thread in alive:
                thread.join(_JOIN_SECONDS)
