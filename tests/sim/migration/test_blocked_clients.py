"""A client that waits for keys is redirected when they move."""

from __future__ import annotations

import pytest

from tests.sim.migration.move import TAG, Move

STREAM, OTHER, EMPTY = f"{TAG}stream", f"{TAG}other", f"{TAG}empty"
READ_GROUP = ("XREADGROUP", "GROUP", "workers", "ada", "BLOCK", 0, "STREAMS")
BLOCKING = [
    (*READ_GROUP, STREAM, ">"),
    ("XREAD", "BLOCK", 0, "STREAMS", STREAM, "$"),
    ("BLPOP", EMPTY, 0),
    ("BRPOP", EMPTY, 0),
    ("BLMPOP", 0, 1, EMPTY, "LEFT"),
    ("BLMOVE", EMPTY, f"{TAG}done", "LEFT", "RIGHT", 0),
    ("BRPOPLPUSH", EMPTY, f"{TAG}done", 0),
    ("BZPOPMIN", EMPTY, 0),
    ("BZPOPMAX", EMPTY, 0),
    ("BZMPOP", 0, 1, EMPTY, "MIN"),
]


@pytest.fixture
def move() -> Move:
    move = Move()
    move.ask(move.source, "FLUSHALL")
    move.ask(move.source, "XGROUP", "CREATE", STREAM, "workers", "$", "MKSTREAM")
    return move


def block(move: Move, *commands, node=None):
    client = move.connect(node or move.source)
    client.send(*commands)
    move.run(20)
    assert len(client.replies) == len(commands) - 1
    return client


def last_reply(move: Move, client) -> str:
    move.run(20)
    return str(client.replies[-1])


@pytest.mark.parametrize("is_atomic", [True, False], ids=["atomic", "key by key"])
def test_every_blocking_command_is_sent_to_the_target(move, is_atomic):
    clients = [block(move, command) for command in BLOCKING]
    if is_atomic:
        move.start()
    else:
        move.send_keys(STREAM)
        for node in (move.target, move.source):
            move.ask(node, "CLUSTER", "SETSLOT", 0, "NODE", move.target.id)
    move.run_until(move.is_settled, "the migration ends")
    moved, ask = (f"{code} 0 {move.target.host}:6379" for code in ("MOVED", "ASK"))
    expected = [moved if is_atomic else ask] + [moved] * (len(BLOCKING) - 1)
    assert [last_reply(move, client) for client in clients] == expected


def test_a_consumer_of_two_streams_tries_again_when_one_has_moved(move):
    move.ask(move.source, "XGROUP", "CREATE", OTHER, "workers", "$", "MKSTREAM")
    consumer = block(move, (*READ_GROUP, STREAM, OTHER, ">", ">"))
    move.send_keys(OTHER)
    assert last_reply(move, consumer).startswith("TRYAGAIN")


def test_a_blocked_move_creates_no_second_copy_of_its_destination(move):
    move.ask(move.source, "RPUSH", OTHER, "moved")
    worker = block(move, ("BLMOVE", EMPTY, OTHER, "LEFT", "RIGHT", 0))
    move.send_keys(OTHER)
    # A migrating slot takes no new key, so the push happens while it is stable for a moment.
    commands = [
        ("MULTI",),
        ("CLUSTER", "SETSLOT", 0, "STABLE"),
        ("EVAL", f"redis.call('RPUSH', '{EMPTY}', 'job')", 0),
    ]
    commands += [("CLUSTER", "SETSLOT", 0, "MIGRATING", move.target.id), ("EXEC",)]
    move.ask_all(move.source, commands)
    assert last_reply(move, worker).startswith("TRYAGAIN")
    assert move.ask(move.source, "LRANGE", EMPTY, 0, -1) == ["job"]


def test_consumers_are_served_on_either_side_of_an_open_slot(move):
    move.ask(move.source, "XGROUP", "CREATE", OTHER, "workers", "$", "MKSTREAM")
    staying = block(move, (*READ_GROUP, STREAM, ">"))
    move.send_keys(OTHER)
    following = block(move, ("ASKING",), (*READ_GROUP, OTHER, ">"), node=move.target)
    move.ask(move.source, "XADD", STREAM, "1-1", "job", "first")
    move.ask_all(move.target, [("ASKING",), ("XADD", OTHER, "1-1", "job", "second")])
    assert "first" in last_reply(move, staying)
    assert "second" in last_reply(move, following)


def test_a_stream_that_is_deleted_in_a_stable_slot_still_ends_the_wait_with_nogroup(move):
    consumer = block(move, (*READ_GROUP, STREAM, ">"))
    move.ask(move.source, "CLUSTER", "SETSLOT", 1, "MIGRATING", move.target.id)
    move.ask(move.source, "DEL", STREAM)
    assert last_reply(move, consumer).startswith("NOGROUP")
