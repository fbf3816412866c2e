"""A kill while the compiled loop writes to the AOF by itself."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from shoal.node.implementation import IS_COMPILED
from shoal.node.resp.writer import encode_command
from shoal.node.runtime.network.without_epoll import HAS_EPOLL
from tests.processes.nodes import Node, connect, running_node

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(not (IS_COMPILED and HAS_EPOLL), reason="needs the compiled event loop"),
    pytest.mark.smoke,
]

INCR = encode_command((b"INCR", b"n"))
KILLS = 5
MAX_WRITES = 20_000
REPORTER = """
import os
from shoal.node.runtime.disk.aof_appender import AofAppender

def reporting(method):
    def report(appender, argument):
        method(appender, argument)
        os.pwrite(fd, b"%20d" % appender.increment.size, 0)
    return report

fd = os.open("counted", os.O_WRONLY | os.O_CREAT)
AofAppender.append = reporting(AofAppender.append)
AofAppender.count_direct = reporting(AofAppender.count_direct)
"""
"""A plug-in that publishes the size of the AOF as far as Python knows it."""


def uncounted_bytes(node: Node) -> int:
    """How much the compiled loop has written that Python has not heard of yet."""
    size = (node.directory / "appendonlydir" / "appendonly.aof.1.incr.aof").stat().st_size
    return size - int((node.directory / "counted").read_bytes())


def write_and_kill(node: Node, writes: int) -> int:
    """Kill the node amid direct writes, with one more in flight. Returns the last acknowledged count."""
    with connect(node.port) as connection:
        for done in range(MAX_WRITES):
            connection.sendall(INCR)
            acknowledged = int(connection.recv(64)[1:])
            if done >= writes and uncounted_bytes(node) > 0:
                connection.sendall(INCR)
                node.kill()
                return acknowledged
    raise AssertionError("the node never writes directly")


def test_a_kill_during_direct_writes_loses_no_acknowledged_write(tmp_path: Path, monkeypatch) -> None:
    (tmp_path / "reporter.py").write_text(REPORTER)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    rng = random.Random(1)
    with running_node(tmp_path, "--appendonly", "yes", "--load-commands", "reporter") as node:
        for _ in range(KILLS):
            acknowledged = write_and_kill(node, rng.randrange(200))
            node.start()
            assert int(node.ask("GET", "n")) in (acknowledged, acknowledged + 1)
