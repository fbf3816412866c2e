"""Simulated connections behind the interfaces of `socket.socket` and `select.epoll`."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import count
from socket import AF_INET, SO_LINGER, SOL_SOCKET
from struct import pack

from shoal.node.runtime.network.without_epoll import READABLE, WRITABLE
from tests.sim.nodes.network import Socket
from tests.sim.nodes.tasks import Task, suspend


class Poller:
    """The sockets of one process. `run` runs an action in that process, and `on_ready` takes a turn."""

    def __init__(self, run: Callable[[Callable[[], None]], None], on_ready: Callable[[], None]) -> None:
        self.run, self.on_ready = run, on_ready
        self.descriptors = count(3)
        self.masks: dict[int, int] = {}
        self.readable: dict[int, None] = {}
        self.full: set[int] = set()
        self.awaiting_room: dict[int, None] = {}
        self.received_bytes = 0

    def register(self, fd: int, mask: int) -> None:
        self.masks[fd] = mask
        self.awaiting_room.pop(fd, None)
        if mask & WRITABLE:
            self.awaiting_room[fd] = None

    modify = register

    def unregister(self, fd: int) -> None:
        del self.masks[fd]
        self.awaiting_room.pop(fd, None)

    def poll(self) -> list[tuple[int, int]]:
        if not (self.readable or self.awaiting_room):
            return []
        ready = {fd: READABLE for fd in self.readable if self.masks.get(fd, 0) & READABLE}
        for fd in self.awaiting_room:
            if fd not in self.full:
                ready[fd] = ready.get(fd, 0) | WRITABLE
        return list(ready.items())


class Stream:
    """A non-blocking socket whose send buffer fills only with `Network.send_buffer_bytes`."""

    family = AF_INET

    def __init__(self, socket: Socket, poller: Poller) -> None:
        self._socket, self._poller, self._fd = socket, poller, next(poller.descriptors)
        self._input = bytearray()
        self._reader: Task | None = None
        self._writer: Task | None = None
        self._unread_bytes = self._sent_bytes = 0
        self._is_connected = self._resets_on_close = False
        socket.stream = self
        socket.on_open, socket.on_data, socket.on_close = self._opened, self._received, self._received

    def __enter__(self) -> Stream:
        return self

    def __exit__(self, *details: object) -> None:
        self.close()

    def fileno(self) -> int:
        return self._fd

    def getpeername(self) -> tuple[str, int]:
        return self._socket.peer.host, 1

    def getsockname(self) -> tuple[str, int]:
        return self._socket.host, self._socket.port

    def setsockopt(self, level: int, option: int, value: int | bytes) -> None:
        if (level, option) == (SOL_SOCKET, SO_LINGER):
            self._resets_on_close = value == pack("ii", 1, 0)

    def send(self, data: bytes | bytearray | memoryview) -> int:
        socket, network = self._socket, self._socket.network
        if not socket.is_open:
            raise BrokenPipeError
        if network.send_buffer_bytes is not None and socket.peer.stream is not None:
            if self._fd in self._poller.full:
                raise BlockingIOError
            data = data[: network.send_buffer_bytes - self._unread_bytes]
            self._unread_bytes += len(data)
            if self._unread_bytes >= network.send_buffer_bytes:
                self._poller.full.add(self._fd)
        if split := network.split_point(data):
            socket.send(bytes(data[:split]))
        if data:
            socket.send(bytes(data[split:]))
        self._sent_bytes += len(data)
        return len(data)

    def has_hung_up(self) -> bool:
        return self._socket.is_at_eof or not self._socket.is_open

    def has_undelivered_output(self) -> bool:
        return self._sent_bytes > self._socket.peer.received_bytes

    def recv(self, size: int) -> bytes:
        data = bytes(self._input[:size])
        del self._input[:size]
        self._poller.received_bytes += len(data)
        network, sender = self._socket.network, self._socket.peer.stream
        if data and sender is not None and sender._unread_bytes:
            network.scheduler.after(network.delay_ms(), partial(sender._make_room, len(data)))
        if not (self._input or self.has_hung_up()):
            self._poller.readable.pop(self._fd, None)
            if not data:
                raise BlockingIOError
        if not data and sender is not None and sender._resets_on_close:  # however the sender has ended
            raise ConnectionResetError
        return data

    def shutdown(self, how: int) -> None:
        assert not self._socket.is_open, "the runtime does this only after a send has failed"

    def close(self) -> None:
        self._poller.readable.pop(self._fd, None)
        self._socket.close()

    async def wait_connected(self) -> None:
        """Raises OSError. The socket is closed if the attempt fails or is cancelled."""
        try:
            await self._wait(lambda: self._is_connected)
        except BaseException:
            self.close()
            raise
        if not self._is_connected:
            self.close()
            raise ConnectionRefusedError("Connection refused")

    async def wait_readable(self) -> None:
        await self._wait(lambda: self._input)

    async def wait_writable(self) -> None:
        self._writer = Task.current
        while self._fd in self._poller.full:
            await suspend()
        self._writer = None

    def _make_room(self, size: int) -> None:
        self._unread_bytes = max(self._unread_bytes - size, 0)
        if self._fd in self._poller.full:
            self._poller.full.remove(self._fd)
            self._poller.run(self._poller.on_ready if self._writer is None else self._writer.resume)

    async def _wait(self, condition: Callable[[], object]) -> None:
        self._reader = Task.current
        if condition() or not self._socket.is_open:
            self._reader.wake()
        await suspend()
        while self._socket.is_open and not condition():
            await suspend()
        self._reader = None

    def _opened(self) -> None:
        self._is_connected = True
        self._notify()

    def _received(self, data: bytes = b"") -> None:
        self._input += data
        self._poller.readable[self._fd] = None
        if not self._socket.is_open:
            self._make_room(self._unread_bytes)  # so that the next send fails
        self._notify()

    def _notify(self) -> None:
        self._poller.run(self._poller.on_ready if self._reader is None else self._reader.resume)
