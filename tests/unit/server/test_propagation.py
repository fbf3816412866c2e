"""Batching the writes of a turn does not change what is propagated."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from shoal.node.replication.stream import GETACK
from shoal.node.resp.writer import encode_command, encode_commands
from shoal.node.server.persistence.aof_state import AofMode
from tests.unit.server.client import World
from tests.unit.server.write_commands import LINES, encode_line

Step = tuple[int, str]


def propagated(turns: Sequence[Sequence[Step]], *, one_by_one: bool) -> tuple[bytes, bytes, list[bytes]]:
    """The replication stream, the AOF, and the replies to each of three clients."""
    world = World()
    server = world.server
    server.replication.history.keep_backlog(1 << 20)
    server.aof.record(AofMode.ON, recording=True)
    sessions = [world.client(f"127.0.0.1:{50000 + number}").session for number in range(3)]
    aof = b""
    for turn in turns:
        world.pass_time(3)
        lines = sorted(turn, key=lambda step: step[0])
        alone = [(sessions[number], encode_line(line)) for number, line in lines]
        together = [
            (sessions[number], b"".join(encode_line(line) for _, line in steps))
            for number, steps in groupby(lines, key=lambda step: step[0])
        ]
        for batch in [[each] for each in alone] if one_by_one else [together]:
            server.receive_all(batch)
        aof += server.aof.take()
    history = server.replication.history
    assert history.backlog is not None
    stream = history.backlog.read_from(1, history.offset)
    assert len(stream) == history.offset
    return stream, aof, [b"".join(session.out) for session in sessions]


@pytest.mark.slow
@settings(max_examples=300, deadline=None)
@given(st.lists(st.lists(st.tuples(st.integers(0, 2), st.sampled_from(LINES)), max_size=12), max_size=4))
def test_a_batch_propagates_the_same_as_its_commands_one_by_one(turns: list[list[Step]]) -> None:
    assert propagated(turns, one_by_one=False) == propagated(turns, one_by_one=True)


def test_a_served_pop_is_propagated_right_after_its_push() -> None:
    world = World()
    history = world.server.replication.history
    history.keep_backlog(1 << 20)
    world.server.receive(world.client().session, encode_line("BLPOP l 0"))
    lines = "SET a v", "RPUSH l x", "SET b v"
    world.server.receive(world.client().session, b"".join(map(encode_line, lines)))
    assert history.backlog is not None
    expected = "SELECT 0", "SET a v", "RPUSH l x", "LPOP l", "SET b v"
    assert history.backlog.read_from(1, history.offset) == b"".join(map(encode_line, expected))


@pytest.mark.parametrize(
    "asks", ["INFO replication", "ROLE", "WAIT 1 0", "EVAL return(redis.call('INFO','replication')) 1 a"]
)
def test_the_reported_offset_includes_all_earlier_writes(asks: str) -> None:
    world = World()
    client = world.client()
    history = world.server.replication.history
    history.keep_backlog(1 << 20)
    world.server.receive(client.session, encode_line("SET a v") + encode_line("SET b v") + encode_line(asks))
    size = sum(len(encode_line(line)) for line in ("SELECT 0", "SET a v", "SET b v"))
    assert client.session.write_offset == size
    assert history.offset == size + len(GETACK) * asks.startswith("WAIT")
    answer = b"".join(client.session.out)
    assert asks.startswith("WAIT") or b"%d" % size in answer.replace(b"\r\n", b" ")


@pytest.mark.slow
@given(
    st.lists(st.lists(st.one_of(st.binary(max_size=5), st.binary(min_size=500, max_size=520)), min_size=1))
)
def test_many_commands_are_encoded_as_they_are_one_by_one(commands: list[list[bytes]]) -> None:
    assert encode_commands(commands) == b"".join(map(encode_command, commands))


def test_a_sort_whose_ties_depend_on_the_order_of_a_set_propagates_its_result() -> None:
    lines = ["SADD s a b c", "SORT s BY weight:* ALPHA STORE s", "LRANGE s 0 -1"]
    stream, aof, replies = propagated([[(0, line)] for line in lines], one_by_one=True)
    stored = replies[0].split(b"\r\n")[-6::2]
    assert sorted(stored) == [b"a", b"b", b"c"]
    assert encode_command([b"RPUSH", b"s", *stored]) in stream and b"SORT" not in stream + aof
