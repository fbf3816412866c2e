"""The client of `node/runtime/launcher.py`, which starts nodes by fork. That file describes the protocol."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import time
from array import array
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from threading import Lock

from shoal.cli.supervisor.control_socket import encode
from shoal.cli.supervisor.launch import OUTPUT_FILE, Launch
from shoal.support.processes import identify

LAUNCHER = (sys.executable, "-P", "-m", "shoal.node.runtime.launcher")
_UNKNOWN_STATUS = 255
_POLL_SECONDS = 0.002


class ForkedNode:
    """A child of the launcher, with the methods of `subprocess.Popen` that its callers need."""

    def __init__(self, pid: int, channel: socket.socket, on_exit: Callable[[ForkedNode], None]) -> None:
        self.pid = pid
        self.returncode: int | None = None
        self._identity = identify(pid)
        self._channel = channel
        self._on_exit = on_exit
        self._lock = Lock()
        channel.setblocking(False)

    def start(self, argv: Sequence[str], variables: Mapping[str, str]) -> None:
        """Let the waiting child become a node."""
        self._channel.send(encode([argv, variables]), socket.MSG_NOSIGNAL)

    def poll(self) -> int | None:
        """Return the exit status that the launcher has reported, or None while the node runs."""
        # If a child is killed before it has read its arguments, a reset precedes its status.
        with self._lock, suppress(BlockingIOError, ConnectionResetError):
            if self.returncode is None:
                self.returncode = _receive(self._channel, b"status")
                # Without a message, the launcher was killed. The node does not depend on it.
                if self.returncode is None and not self._identity.is_alive():
                    self.returncode = _UNKNOWN_STATUS
                if self.returncode is not None:
                    self._channel.close()
                    self._on_exit(self)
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


class Launcher:
    """A running launcher. It exits once it is closed or this process is gone, and its last node has ended."""

    def __init__(self, environment: Mapping[str, str], directory: Path) -> None:
        self._nodes: set[ForkedNode] = set()
        self._is_closed = False
        self._requests, launcher_end = _socket_pair()
        with launcher_end, ExitStack() as undo:
            undo.enter_context(self._requests)
            self._process = subprocess.Popen(
                LAUNCHER,
                stdin=launcher_end.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                cwd=directory,
                env=environment,
                start_new_session=True,
            )
            undo.pop_all()

    def start_nodes(
        self, title: str, launches: Sequence[Launch], variables: Mapping[str, str]
    ) -> list[ForkedNode]:
        """Start all of the nodes, or raise OSError and leave none. `title` is the program that `ps` shows."""
        nodes = []
        with ExitStack() as undo:
            for launch in launches:
                node = self._fork(launch)
                undo.callback(node.wait)
                undo.callback(node.kill)
                nodes.append(node)
            for node, launch in zip(nodes, launches, strict=True):
                node.start([title, *launch.arguments], variables)
            undo.pop_all()
        return nodes

    def close(self) -> None:
        """Request no more nodes. Those that run are not affected."""
        self._is_closed = True
        self._requests.close()
        self._reap_if_unused()

    def disown(self) -> None:
        """Drop the connection in a fork of this process, where it would keep the launcher alive."""
        self._requests.close()
        self._process.returncode = _UNKNOWN_STATUS  # only its parent can wait for it

    def _fork(self, launch: Launch) -> ForkedNode:
        """Create a child that waits for its arguments."""
        channel, node_end = _socket_pair()
        with ExitStack() as undo:
            undo.enter_context(channel)
            with node_end:
                self._send_request(launch, node_end)
            pid = _receive(channel, b"pid")
            if pid is None:
                raise ConnectionError("the launcher has failed")
            node = ForkedNode(pid, channel, self._node_exited)
            undo.pop_all()
        self._nodes.add(node)
        return node

    def _send_request(self, launch: Launch, channel: socket.socket) -> None:
        """Ask the launcher to fork. It gets the node's channel, directory and streams as descriptors."""
        with ExitStack() as files:
            directory = os.open(launch.node_dir, os.O_RDONLY)
            files.callback(os.close, directory)
            output = files.enter_context((launch.node_dir / OUTPUT_FILE).open("wb"))
            stdin = launch.stdin
            if stdin is None:
                stdin = files.enter_context(open(os.devnull, "rb")).fileno()
            descriptors = array("i", [channel.fileno(), directory, stdin, output.fileno()])
            rights = (socket.SOL_SOCKET, socket.SCM_RIGHTS, descriptors)
            self._requests.sendmsg([b"+"], [rights], socket.MSG_NOSIGNAL)  # send_fds ignores its flags

    def _node_exited(self, node: ForkedNode) -> None:
        self._nodes.discard(node)
        self._reap_if_unused()

    def _reap_if_unused(self) -> None:
        """End the launcher once it is closed, and has no node whose exit it must report."""
        if self._is_closed and not self._nodes:
            self._process.kill()  # it may still be importing
            self._process.wait()


def _socket_pair() -> tuple[socket.socket, socket.socket]:
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    ours.setblocking(True)  # despite socket.setdefaulttimeout
    return ours, theirs


def _receive(channel: socket.socket, expected: bytes) -> int | None:
    """Return the number in the next message, or None if that is of another kind or the channel has closed."""
    kind, _, number = channel.recv(32).partition(b" ")
    return int(number) if kind == expected else None
