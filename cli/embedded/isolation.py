"""Keeps trio out of a program that has replaced what trio needs, as freezegun and gevent do."""

from __future__ import annotations

import json
import select
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from types import BuiltinFunctionType

from shoal.cli.embedded.errors import Error

_SUCCESS = "done"
"""The new process gets this as its argument, and prints it last if it has succeeded."""


def administrator() -> Callable[..., None]:
    """Return `administration.administer`, or a stand-in that runs it in a new process, which is slower."""
    needed = (time.perf_counter, time.monotonic, time.sleep, select.select)
    is_original = all(isinstance(each, BuiltinFunctionType) for each in needed)
    if not is_original or socket.socket.__module__ != "socket":
        return _administer_elsewhere
    from shoal.cli.embedded.administration import administer

    return administer


def _administer_elsewhere(*arguments: object) -> None:
    command = [sys.executable, "-P", "-m", "shoal.cli.embedded.administration", _SUCCESS]
    done = subprocess.run(command, input=json.dumps(arguments), capture_output=True, text=True, check=False)
    if not done.stdout.endswith(f"{_SUCCESS}\n"):  # a program that ignores SIGCHLD gets no exit status
        raise Error(done.stderr.strip())
