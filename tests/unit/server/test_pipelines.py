"""Long pipelines get the same replies however they arrive, and only a short share of each turn."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from shoal.node.resp.writer import encode_command
from shoal.node.server.client_input import COMMANDS_PER_CLIENT_PER_TURN
from shoal.node.server.monitoring.command_timing import SHARE_NS
from shoal.node.server.state.session import CREDIT_BYTES
from tests.unit.server.client import Client, World

WORDS = st.sampled_from(
    [
        [b"INCR", b"n"],
        [b"SET", b"k", b"*1\r\n$4\r\nPING\r\n"],
        [b"APPEND", b"k", b"x"],
        [b"GET", b"k"],
        [b"RPUSH", b"l", *[b"%d" % number for number in range(40)]],
        [b"LPOP", b"l", b"3"],
        [b"BLPOP", b"l", b"0.001"],
        [b"MULTI"],
        [b"EXEC"],
        [b"CLIENT", b"REPLY", b"SKIP"],
        [b"NOSUCH"],
        [b"GET"],
        [b"SET", b"long", b"v" * 3000],
        [b"GET", b"long"],
    ]
)
INLINE = st.sampled_from([b"INCR n\r\n", b"\r\n", b"GET 'k'\n", b"*0\r\n", b"PING\r\n"])
PARTS = st.lists(
    st.tuples(WORDS.map(encode_command) | INLINE, st.sampled_from([1, 2, 300, 2100])), max_size=8
)


def replies(world: World, reads: Iterator[bytes], turns: Iterator[int]) -> bytes:
    """The replies to `reads`, with the given number of turns after each read."""
    client, answer = world.client(), b""
    for data in reads:
        client.send(data)
        for _ in range(next(turns, 0)):
            world.pass_time(0)
            answer += taken(client)
    while world.server.wants_turn or client.session.blocked is not None:
        world.pass_time(1)
        answer += taken(client)
    return answer + taken(client)


def taken(client: Client) -> bytes:
    answer = b"".join(client.session.out)
    client.session.out.clear()
    client.session.out_bytes = 0
    return answer


@pytest.mark.slow
@given(
    parts=PARTS,
    sizes=st.lists(st.integers(1, 70_000), min_size=1, max_size=12),
    turns=st.lists(st.integers(0, 3)),
)
@example(parts=[(b"INCR n\r\n", 300), (encode_command([b"INCR", b"n"]), 2100)], sizes=[65536], turns=[])
@settings(max_examples=60)
def test_replies_do_not_depend_on_how_input_is_split_into_reads(
    parts: list[tuple[bytes, int]], sizes: list[int], turns: list[int]
) -> None:
    stream = b"".join(part * count for part, count in parts)

    def cut() -> Iterator[bytes]:
        at = number = 0
        while at < len(stream):
            size = sizes[number % len(sizes)]
            yield stream[at : at + max(size, len(stream) // 200)]
            at, number = at + max(size, len(stream) // 200), number + 1

    assert replies(World(), cut(), iter(turns)) == replies(World(), iter([stream]), iter(()))


@pytest.mark.parametrize("args", [("LRANGE", "l", "0", "-1"), ("SMEMBERS", "s"), ("EVAL", "return 1", "0")])
def test_slow_commands_yield_to_other_clients(args: tuple[str, ...]) -> None:
    world = World()
    client, other = world.client(), world.client()
    world.timer.step_us = SHARE_NS // 1000 // 4
    client.send(encode_command([arg.encode() for arg in args]) * 100)
    assert 1 <= len(client.received()) <= 5
    assert other("PING") == "PONG"
    answered = 0
    while world.server.wants_turn:
        world.pass_time(0)
        answered += (now := len(client.received()))
        assert now <= 5
    assert answered >= 95


def test_queueing_in_a_transaction_yields_to_other_clients() -> None:
    world = World()
    client = world.client()
    client("MULTI")
    world.timer.step_us = SHARE_NS // 1000 // 4
    client.send(b"GET k\r\n" * 100)
    assert 1 <= len(client.received()) <= 5


def test_a_client_scheduled_repeatedly_gets_one_share_per_turn() -> None:
    world = World()
    client = world.client()
    client.send(encode_command([b"INCR", b"n"]) * 5000)
    client.received()
    for _ in range(5):
        world.server.context.run_later(client.session)
    world.pass_time(0)
    assert len(client.received()) == COMMANDS_PER_CLIENT_PER_TURN


def test_large_replies_are_produced_as_the_client_reads_them() -> None:
    world = World()
    client = world.client()
    client("SET", "k", "x" * (CREDIT_BYTES // 10))
    client.send(b"GET k\r\n" * 100)
    answered = len(client.received())
    assert 1 <= answered <= 11
    while world.server.wants_turn:
        world.pass_time(0)
        answered += (now := len(client.received()))
        assert now <= 11
    assert answered == 100


@pytest.mark.slow
def test_a_client_that_does_not_read_still_runs_many_commands_per_turn() -> None:
    world = World()
    client = world.client()
    client("SET", "k", "x" * 1000)
    client.send(encode_command([b"GET", b"k"]) * 10_000)
    turns = 0
    while world.server.wants_turn:
        world.pass_time(0)
        turns += 1
    assert len(client.received()) == 10_000
    assert turns <= 25
