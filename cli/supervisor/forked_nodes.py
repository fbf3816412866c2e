"""Starts Shoal nodes through `node/runtime/launcher.py`. Imports are most of a node's startup time."""

from __future__ import annotations

import json
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from threading import Lock

from shoal.cli.supervisor.launch import OUTPUT_FILE, Launch
from shoal.support.processes import identify

LAUNCHER = (sys.executable, "-P", "-m", "shoal.node.runtime.launcher")
_UNKNOWN_STATUS = 255
_POLL_SECONDS = 0.002


class ForkedNode:
    """A child of the launcher, with the methods of `subprocess.Popen` that its callers need."""

    def __init__(self, pid: int, channel: socket.socket, on_exit: Callable[[], None]) -> None:
        self.pid = pid
        self.returncode: int | None = None
        self._identity = identify(pid)
        self._channel = channel
        self._on_exit = on_exit
        self._lock = Lock()
        channel.setblocking(False)

    def poll(self) -> int | None:
        with self._lock, suppress(BlockingIOError):
            if self.returncode is None:
                self.returncode = _receive(self._channel, b"status")
                # Without a message, the launcher was killed. The node does not depend on it.
                if self.returncode is None and not self._identity.is_alive():
                    self.returncode = _UNKNOWN_STATUS
                if self.returncode is not None:
                    self._channel.close()
                    self._on_exit()
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        began = time.monotonic()
        while (status := self.poll()) is None:
            if timeout is not None and time.monotonic() - began >= timeout:
                raise subprocess.TimeoutExpired(LAUNCHER, timeout)
            time.sleep(_POLL_SECONDS)
        return status

    def terminate(self) -> None:
        self._identity.signal(signal.SIGTERM)

    def kill(self) -> None:
        self._identity.signal(signal.SIGKILL)


def fork_nodes(title: str, launches: Sequence[Launch], environment: Mapping[str, str]) -> list[ForkedNode]:
    """Start all of the nodes, or none. `title` is the program name that `ps` shows."""
    nodes: list[ForkedNode] = []

    def reap_launcher() -> None:
        if len(nodes) == len(launches) and all(node.returncode is not None for node in nodes):
            launcher.wait()

    with ExitStack() as undo:
        with ExitStack() as remote_ends:
            channels, requests, inherited = [], [], [launch.stdin for launch in launches if launch.stdin]
            for launch in launches:
                ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
                ours.setblocking(True)  # despite socket.setdefaulttimeout
                channels.append(undo.enter_context(ours))
                inherited.append(remote_ends.enter_context(theirs).fileno())
                requests.append(_request(title, launch, theirs))
            launcher = subprocess.Popen(
                LAUNCHER,
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                pass_fds=inherited,
                cwd=launches[0].home,
                env=environment,
                start_new_session=True,
            )
        undo.callback(_abort, launcher, channels, nodes)
        assert launcher.stdin is not None
        with suppress(BrokenPipeError), launcher.stdin:
            launcher.stdin.write(json.dumps(requests).encode() + b"\n")
        for channel in channels:
            if (pid := _receive(channel, b"pid")) is None:
                return []
            nodes.append(ForkedNode(pid, channel, reap_launcher))
        undo.pop_all()
    return nodes


def _request(title: str, launch: Launch, channel: socket.socket) -> dict[str, object]:
    return {
        "argv": [title, *launch.arguments],
        "directory": str(launch.home.absolute()),
        "output": OUTPUT_FILE,
        "stdin": launch.stdin or -1,
        "socket": channel.fileno(),
    }


def _abort(launcher: subprocess.Popen[bytes], channels: list[socket.socket], known: list[ForkedNode]) -> None:
    """End the launcher and every node that it has forked so far."""
    launcher.kill()
    launcher.wait()
    rest = channels[len(known) :]
    late = [ForkedNode(pid, channel, lambda: None) for channel in rest if (pid := _receive(channel, b"pid"))]
    for node in (*known, *late):
        node.kill()
        node.wait()


def _receive(channel: socket.socket, expected: bytes) -> int | None:
    kind, _, number = channel.recv(32).partition(b" ")
    return int(number) if kind == expected else None
