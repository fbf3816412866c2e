"""`at-least-once-pops` on one server: which pops it remembers, and for how long."""

from __future__ import annotations

import pytest

from shoal.node.resp.parser import CommandParser
from shoal.node.server.jobs.pop_returns import POPS_PER_TURN, RETRY_MS
from shoal.node.server.persistence.aof_state import AofMode
from shoal.node.server.replication.auxiliary_fields import snapshot_fields
from shoal.node.server.replication.replay_cursor import ReplayCursor
from shoal.node.server.state.remembered_pops import FIELD
from tests.unit.server.client import Client, World, fields


@pytest.fixture
def world() -> World:
    world = World(at_least_once_pops=True)
    world.server.aof.record(AofMode.ON, recording=True)
    world.client()("RPUSH", "q", *"abcd")
    return world


def after_break(world: World, *clients: Client) -> str:
    """The list, after these connections have broken."""
    for client in clients:
        world.server.disconnect(client.session)
    world.pass_time(RETRY_MS)
    return "".join(world.client()("LRANGE", "q", 0, -1))


@pytest.mark.parametrize(
    "command",
    [
        "LPOP q",
        "RPOP q",
        "LPOP q 3",
        "RPOP q 9",
        "BLPOP none q 0",
        "BRPOP q 0",
        "LMPOP 2 none q LEFT COUNT 2",
        "BLMPOP 0 1 q RIGHT COUNT 2",
    ],
)
def test_a_broken_connection_undoes_its_last_pop(world, command):
    worker = world.client()
    worker(*command.split())
    assert after_break(world) != "abcd"
    assert after_break(world, worker) == "abcd"


@pytest.mark.parametrize("command", ["PING", "GET x", "MULTI", "EVAL return 0", "QUIT", "NONSENSE"])
def test_any_later_command_acknowledges_the_pop(world, command):
    worker = world.client()
    worker("RPOP", "q")
    worker(*command.split())
    assert worker.session.unreceived_pops is None
    assert after_break(world, worker) == "abc"


def test_a_command_that_was_sent_before_the_reply_left_acknowledges_nothing(world):
    worker = world.client()
    worker.send(b"RPOP q\r\nPING\r\nRPOP q\r\n")
    worker.send(b"LPOP q\r\n")
    assert after_break(world, worker) == "abcd"


def test_a_connection_that_always_has_unsent_output_still_acknowledges(world):
    worker = world.client()
    worker.send(b"RPOP q\r\n")
    worker.send(b"RPOP q\r\n")
    worker.session.out_bytes -= len(worker.session.out.pop(0))
    worker.send(b"PING\r\n")
    assert after_break(world, worker) == "abc"


def test_a_returned_element_serves_a_blocked_client_and_is_remembered_again(world):
    first, second = world.client(), world.client()
    first("RPOP", "q", 4)
    second.send(b"BRPOP q 0\r\nPING\r\n")
    assert after_break(world, first) == "abc"
    world.pass_time(1)
    assert second.received() == [["q", "d"], "PONG"]
    assert after_break(world, second) == "abcd"


@pytest.mark.parametrize(
    "commands",
    [
        [("MULTI",), ("RPOP", "q"), ("EXEC",)],
        [("EVAL", "return redis.call('rpop', KEYS[1])", 1, "q")],
        [("LMOVE", "q", "active", "RIGHT", "LEFT")],
    ],
)
def test_transactions_scripts_and_moves_are_never_undone(world, commands):
    worker = world.client()
    for command in commands:
        worker(*command)
    assert after_break(world, worker) == "abc"


def test_the_aof_can_end_after_any_command_without_losing_an_element(world):
    first, second = world.client(), world.client()
    first("RPOP", "q")
    second("LPOP", "q", 2)
    after_break(world, first, second)
    commands = CommandParser().feed(b"".join(world.server.aof.pending))
    assert len(commands) == 10
    for count in range(2, len(commands) + 1):
        restarted = World()
        cursor = ReplayCursor(restarted.server.context, restarted.server.replay, print)
        assert not any(cursor.run(argv, 0) for argv in commands[:count])
        assert set(after_break(restarted)) == set("abcd")
    assert after_break(restarted) == "abcd"


@pytest.mark.parametrize(
    ("obstacle", "remedy"),
    [("CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0"), ("CLIENT PAUSE 9000 WRITE", "CLIENT UNPAUSE")],
)
def test_the_element_waits_while_the_node_may_not_write(world, obstacle, remedy):
    worker, operator = world.client(), world.client()
    worker("RPOP", "q")
    operator(*obstacle.split())
    assert after_break(world, worker) == "abc" and not world.server.wants_turn
    operator(*remedy.split())
    assert after_break(world) == "abcd"


def test_the_element_returns_whatever_its_user_may_do(world):
    worker = world.client()
    worker("ACL", "SETUSER", "worker", "on", ">secret", "~q", "+rpop")
    worker("AUTH", "worker", "secret")
    assert worker("RPOP", "q") == "d"
    world.client()("ACL", "DELUSER", "worker")
    assert after_break(world, worker) == "abcd"


def test_a_flush_forgets_the_pop_and_another_type_drops_it(world):
    first, second, operator = world.client(), world.client(), world.client()
    first("RPOP", "q")
    operator("FLUSHALL")
    assert after_break(world, first) == ""
    operator("RPUSH", "q", "x")
    second("RPOP", "q")
    operator("SET", "q", "text")
    after_break(world, second)
    info = fields(operator("INFO"))
    assert operator("GET", "q") == "text"
    assert (info["remembered_pops"], info["dropped_pop_elements"]) == ("0", "1")


def test_timeout_spares_a_client_that_works_on_its_job(world):
    worker, idle = world.client(), world.client()
    idle("CONFIG", "SET", "timeout", 1)
    worker("RPOP", "q")
    world.pass_time(5000)
    assert idle.is_dropped and not worker.is_dropped


def test_many_pops_return_in_order_over_several_turns(world):
    worker, elements = world.client(), [str(number) for number in range(2 * POPS_PER_TURN)]
    worker("RPUSH", "long", *elements)
    worker.send(b"LPOP long\r\n" * len(elements))
    after_break(world, worker)
    assert world.server.wants_turn
    world.pass_time(0)
    assert world.client()("LRANGE", "long", 0, -1) == elements


def test_info_counts_the_memory_until_the_receipt(world):
    worker, operator = world.client(), world.client()
    worker("RPUSH", "q", "x" * 100_000)
    worker("RPOP", "q")
    info = fields(operator("INFO", "memory"))
    assert 100_000 < int(info["mem_remembered_pops"]) <= int(info["mem_not_counted_for_evict"])
    worker("PING")
    assert fields(operator("INFO", "memory"))["mem_remembered_pops"] == "0"


def test_a_snapshot_keeps_any_bytes_and_a_malformed_record_is_skipped(world):
    worker, elements = world.client(), [b"", b"a, b\r\n\xff"]
    worker("RPUSH", b"", *elements)
    worker("LPOP", b"", 2)
    field = snapshot_fields(world.server.context, world.server.replication.stream)[FIELD]
    restarted = World()
    restarted.server.pop_log.load({FIELD: b"2,0,R,cQ== 3,0,R,cQ==,! x 4,99,R,cQ==,eA== " + field})
    assert after_break(restarted) == ""
    assert restarted.client()("LRANGE", b"", 0, -1) == ["", "a, b\r\n\udcff"]


def test_a_client_cannot_forge_a_record(world):
    world.client().send(b"REPLCONF GETACK pop=1,0,R,cQ==,eA==\r\n")
    assert after_break(world) == "abcd"


def test_without_the_directive_a_pop_leaves_no_trace():
    world = World()
    world.server.aof.record(AofMode.ON, recording=True)
    worker = world.client()
    worker("RPUSH", "q", *"ab")
    worker("LMPOP", 1, "q", "RIGHT")
    assert not worker.closed_gates("LPOP") and b"REPLCONF" not in b"".join(world.server.aof.pending)
    assert FIELD not in snapshot_fields(world.server.context, world.server.replication.stream)
    assert after_break(world, worker) == "a"
