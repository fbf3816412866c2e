"""The memory that unsent output takes matches the size that is counted for it."""

from __future__ import annotations

import socket
import tracemalloc

import pytest

from shoal.node.runtime.network.connection import Connection
from tests.unit.allocations import traced
from tests.unit.server.client import World


@pytest.mark.slow
def test_small_writes_to_a_full_socket_leave_no_spare_capacity() -> None:
    session = World().server.connect("127.0.0.1:1", "127.0.0.1:2")
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.setblocking(False)
        connection = Connection(ours, session)
        with traced():
            for _ in range(10_000):
                session.send_bytes(bytes(3000))
                assert connection.send()
            snapshot = tracemalloc.take_snapshot()
    traces = snapshot.filter_traces([tracemalloc.Filter(True, "*/network/connection.py")]).traces
    assert 0.99 < sum(trace.size for trace in traces) / session.out_bytes < 1.01
