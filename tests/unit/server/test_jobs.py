"""The server knows when its next job is due, and a job that cannot run asks for no turn."""

from __future__ import annotations

import pytest

from shoal.node.server.clients.block_timeouts import BATCH_MS
from shoal.node.server.jobs.active_expiry import EXPIRE_EVERY_MS, EXPIRED_KEYS_PER_TURN, MAX_WATCHED_DATABASES
from shoal.node.server.jobs.schedule import LOADING, NEVER, NOW, PAUSE, SCRIPT, Job, Schedule
from tests.unit.server.client import NOW_MS, World


@pytest.mark.parametrize(
    ("commands", "wait_ms"),
    [
        ("BLPOP list 0.03", 30),
        ("WAIT 1 30", 30),
        ("CLIENT PAUSE 30 WRITE", 30),
        ("SET k v PX 30", 30),
        ("SET k v PX 1", EXPIRE_EVERY_MS),
        ("HSETEX h PX 30 FIELDS 1 f v", 30),
        (
            "XADD s 1 f v; XGROUP CREATE s g 0; XREADGROUP GROUP g c STREAMS s >; "
            "XREADGROUP GROUP g c CLAIM 30 BLOCK 0 STREAMS s >",
            30,
        ),
    ],
)
def test_a_command_brings_the_next_job_forward(commands: str, wait_ms: int) -> None:
    world = World()
    jobs = world.server.jobs
    assert jobs.next_ms() == NEVER
    world.client().send(commands.replace("; ", "\r\n").encode() + b"\r\n")
    assert jobs.next_ms() == NOW_MS + wait_ms
    world.pass_time(wait_ms)
    assert jobs.next_ms() == NEVER


def test_the_timeouts_of_served_clients_do_not_hide_the_next_one() -> None:
    world = World()
    world.client().send(b"BLPOP served 0.01\r\n")
    world.client().send(b"BLPOP empty 0.05\r\n")
    world.client()("LPUSH", "served", "x")
    assert world.server.jobs.next_ms() == NOW_MS + 50


def test_dense_timeouts_wake_the_node_in_batches() -> None:
    world = World()
    clients = [world.client() for _ in range(5 * BATCH_MS + 1)]
    for timeout_ms, client in enumerate(clients, 1):
        client.send(b"WAIT 1 %d\r\n" % timeout_ms)
    woken_ms = []
    while (next_ms := world.server.jobs.next_ms()) != NEVER:
        woken_ms.append(next_ms - NOW_MS)
        world.pass_time(next_ms - world.server.keyspace.steady_ms)
    assert woken_ms == [1 + batch * BATCH_MS for batch in range(6)]
    assert all(client.received() == [0] for client in clients)


def test_expiries_beyond_the_watched_databases_are_left_to_the_ticks() -> None:
    world = World(databases=100)
    client, last = world.client(), MAX_WATCHED_DATABASES - 1
    for index in range(100):
        client("SELECT", index)
        client("SET", "k", "v", "PX", 500 if index < last else 400 if index == last else 300)
    world.pass_time(100)
    assert world.server.jobs.next_ms() == NOW_MS + 400
    world.pass_time(200)
    assert len(world.server.keyspace) == MAX_WATCHED_DATABASES


def test_an_expiry_that_a_pause_holds_asks_for_no_turn() -> None:
    world = World()
    client = world.client()
    client("SET", "k", "v", "PX", 1)
    client("CLIENT", "PAUSE", 500, "WRITE")
    world.pass_time(100)
    assert world.server.jobs.next_ms() == NOW_MS + 500


def test_a_command_that_is_held_past_its_deadline_does_not_spin() -> None:
    world = World()
    world.server.pause.shutdown_until_ms = NOW_MS + 10
    client = world.client()
    client.send(b"SET k v\r\n")
    world.pass_time(50)
    assert client.session.blocked is not None and not world.server.wants_turn


def test_a_backlog_of_expired_keys_asks_for_no_turn_during_a_suspended_script() -> None:
    world = World()
    client = world.client()
    for key in range(3 * EXPIRED_KEYS_PER_TURN):
        client("SET", key, "v", "PX", 1)
    world.pass_time(100)
    assert world.server.wants_turn
    client("SCRIPT", "DEBUG", "SYNC")
    client("EVAL", "return 1", 0)
    world.pass_time(0)
    assert world.server.gates.is_script_suspended and not world.server.wants_turn


@pytest.mark.parametrize("cause", [SCRIPT, LOADING, PAUSE])
def test_only_the_jobs_that_wait_for_a_cause_are_held_by_it(cause: int) -> None:
    server, ran = World().server, []
    jobs = [Job(lambda each=each: ran.append(each), waits_for=each) for each in (SCRIPT, LOADING, PAUSE)]
    server.gates.is_script_suspended, server.gates.loading = cause == SCRIPT, cause == LOADING
    server.pause.operator_until_ms = NOW_MS + 1 if cause == PAUSE else 0
    Schedule(server.gates, jobs).run_due(NOW_MS)
    assert ran == [each for each in (SCRIPT, LOADING, PAUSE) if each != cause]
    assert [Schedule(server.gates, [job]).next_ms() for job in jobs] == [
        NEVER if job.waits_for == cause else NOW for job in jobs
    ]


def test_a_job_sees_the_work_that_an_earlier_one_has_made_in_the_same_turn() -> None:
    work: list[int] = []
    schedule = Schedule(World().server.gates, [Job(lambda: work.append(1)), Job(work.clear, work=work)])
    assert schedule.run_due(NOW_MS) and not work
