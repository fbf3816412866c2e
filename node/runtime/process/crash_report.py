"""Crash reports and stack dumps in the log, with the markers that operators grep for.

After a fault in C code, Python cannot run. Only `faulthandler` can still write the stack of every thread to
the log's descriptor. An external SIGABRT leaves the interpreter intact, so that report also includes INFO and
CLIENT LIST, as in Redis.

SIGALRM does not stop the node. It logs the stack of every thread, even during a command, which shows what an
unresponsive node is doing.
"""

from __future__ import annotations

import ctypes
import faulthandler
import os
import signal
import sys
from types import FrameType

from shoal import __version__
from shoal.node.runtime.process.log import Log
from shoal.node.server.clients.client_list import describe
from shoal.node.server.commands.monitoring.info_sections import info_text
from shoal.node.server.server import Server

START = "=== REDIS BUG REPORT START: Cut & paste starting from here ==="
END = "=== REDIS BUG REPORT END. ==="


class CrashReport:
    """Writes the report if `crash-log-enabled` is set."""

    def __init__(self, server: Server, log: Log) -> None:
        self.server = server
        self.log = log
        self._fd: int | None = None
        """The log's descriptor. It is opened in advance, because a crashing process cannot open files."""

    def apply_config(self) -> None:
        """Install or remove the signal handlers."""
        if self._fd is not None:
            faulthandler.disable()
            faulthandler.unregister(signal.SIGALRM)
            os.close(self._fd)
            self._fd = None
            signal.signal(signal.SIGABRT, signal.SIG_DFL)
        signal.signal(signal.SIGALRM, signal.SIG_IGN)
        if self.server.config.crash_log_enabled:
            path = self.log.path
            flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT
            self._fd = os.open(path, flags, 0o666) if path else os.dup(sys.stdout.fileno())
            faulthandler.enable(self._fd)
            faulthandler.register(signal.SIGALRM, self._fd)
            signal.signal(signal.SIGABRT, self._on_abort)

    def _on_abort(self, number: int, frame: FrameType | None) -> None:
        """Write the full report, then let the signal kill the process."""
        self._begin(number)
        if self._fd is not None:
            faulthandler.dump_traceback(self._fd)
        self.log.warning("------ INFO OUTPUT ------\n" + info_text(self.server, ["everything"]))
        clients = b"\n".join(map(describe, self.server.sessions.values()))
        self.log.warning("------ CLIENT LIST OUTPUT ------\n" + clients.decode("utf-8", "replace"))
        self.log.warning(END)
        signal.signal(number, signal.SIG_DFL)
        os.kill(os.getpid(), number)

    def fault(self) -> None:
        """Dereference a null pointer for DEBUG SEGFAULT. `faulthandler` adds the stack to the heading."""
        if self._fd is not None:
            self._begin(signal.SIGSEGV)
        ctypes.string_at(0)

    def _begin(self, number: int) -> None:
        """Log the heading of a report for this signal."""
        self.log.warning(START)
        self.log.warning(f"Shoal {__version__} crashed by signal: {number}")
        self.log.warning("------ STACK TRACE ------")
