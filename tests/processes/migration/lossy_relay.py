"""A proxy that breaks the connection after a command has run, before its reply arrives."""

from __future__ import annotations

import select
import socket
import threading
from collections.abc import Callable
from contextlib import suppress

from tests.processes.nodes import HOST, Node


class LossyRelay:
    """Forwards to a target. If `drop_next_reply` is set, it disconnects instead of replying."""

    def __init__(self, target: Node) -> None:
        self.drop_next_reply = False
        self.before_dropping: Callable[[], object] = lambda: None
        self.replacements: dict[bytes, bytes] = {}
        """Short byte strings, and what the proxy forwards instead."""
        self._target = target
        self._listening = socket.create_server((HOST, 0))
        self.port = self._listening.getsockname()[1]
        self._thread = threading.Thread(target=self._serve)

    def __enter__(self) -> LossyRelay:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._listening.shutdown(socket.SHUT_RDWR)
        self._thread.join(20)
        self._listening.close()

    def _serve(self) -> None:
        with suppress(OSError):  # accept() fails after the shutdown
            while True:
                source, _ = self._listening.accept()
                with source, socket.create_connection((HOST, self._target.port)) as target:
                    self._relay(source, target)

    def _relay(self, source: socket.socket, target: socket.socket) -> None:
        while True:
            for ready in select.select([source, target, self._listening], [], [])[0]:
                if ready is self._listening:
                    return
                data = ready.recv(65536)
                if ready is target and self.drop_next_reply:
                    self.drop_next_reply = False
                    self.before_dropping()
                    return
                if not data:
                    return
                for old, new in self.replacements.items():
                    data = data.replace(old, new)
                (source if ready is target else target).sendall(data)
