"""Pauses and kills nodes with signals, which works for any server program.

Embedded nodes are paused through control_channel.py instead.
"""

from __future__ import annotations

import os
import signal
from contextlib import suppress

from shoal.cli.supervisor.processes import Child
from shoal.support.processes import ProcessIdentity


def set_paused(process: ProcessIdentity, is_paused: bool) -> None:
    """Pause or resume a node's own process. Another program may have started it."""
    process.signal(signal.SIGSTOP if is_paused else signal.SIGCONT)


def set_group_paused(node: Child, is_paused: bool) -> None:
    """Pause or resume a node's process group, which includes a child that is saving a snapshot."""
    _signal_group(node, signal.SIGSTOP if is_paused else signal.SIGCONT)


def kill_group(node: Child) -> None:
    """Kill a node's process group, without waiting."""
    _signal_group(node, signal.SIGKILL)


def _signal_group(node: Child, number: signal.Signals) -> None:
    if node.poll() is None:
        with suppress(ProcessLookupError):
            os.killpg(node.pid, number)
