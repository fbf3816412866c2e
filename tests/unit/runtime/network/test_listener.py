"""Listening sockets and the accept loop."""

from __future__ import annotations

import errno
import os
import socket
import struct
from contextlib import ExitStack

import pytest
import trio

from shoal.node.runtime.network.listener import (
    accept_forever,
    accept_some,
    address_of,
    listen_tcp,
    listen_unix,
)
from tests.support.ports import HOST


def test_a_unix_socket_has_its_permissions_before_anyone_can_connect(tmp_path, monkeypatch):
    modes = []
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(socket.socket, "listen", lambda *_: modes.append(os.stat("socket").st_mode & 0o777))
    listen_unix("socket", 0o600, 1).close()
    assert modes == [0o600]


@pytest.mark.parametrize("failure", [errno.ECONNABORTED, errno.EPROTO, errno.EMFILE])
async def test_accepting_survives_an_error_and_yields_between_batches(failure, monkeypatch):
    def fail_once(_: socket.socket) -> None:
        monkeypatch.undo()
        raise OSError(failure, os.strerror(failure))

    accepted, counts = [], {0}
    monkeypatch.setattr(socket.socket, "accept", fail_once)
    with listen_tcp(HOST, 0, 20) as listening, ExitStack() as stack:
        for _ in range(12):
            stack.enter_context(socket.create_connection(listening.getsockname()))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(
                accept_forever, listening, lambda sock: accepted.append(sock.close()), lambda: 2
            )
            while len(accepted) < 12:
                counts.add(len(accepted))
                await trio.lowlevel.checkpoint()
            nursery.cancel_scope.cancel()
    assert len(counts) >= 3  # at most two batches fit between two checkpoints


def test_a_client_that_was_reset_before_it_was_accepted_has_its_address() -> None:
    addresses = []

    def on_accept(sock: socket.socket) -> None:
        with sock:
            addresses.append(address_of(sock, peer=True))

    with socket.create_server(("127.0.0.1", 0)) as listening:
        with socket.create_connection(listening.getsockname()) as client:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            expected = address_of(client, peer=False)
        accept_some(listening, on_accept, 1)
    assert addresses == [expected]
