"""Turns on real sockets, with epoll and with its stand-in."""

from __future__ import annotations

import socket
import struct
import time
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from random import Random

import pytest
import trio
import trio.testing

from shoal.node import builtin_commands
from shoal.node.resp.writer import encode_command
from shoal.node.runtime.network.connection import READ_SIZE
from shoal.node.runtime.network.reactor import Reactor
from shoal.node.runtime.network.without_epoll import HAS_EPOLL, READABLE, SelectorPoller
from shoal.node.runtime.process.garbage_collector import END_OF_TURN_THRESHOLD
from shoal.node.server.clients.client_limits import MAX_UNSENT_BYTES
from shoal.node.server.config.config import Config
from shoal.node.server.jobs import stepping
from shoal.node.server.state.session import CREDIT_BYTES
from shoal.type_kit.nodes import Node
from tests.unit.garbage import ids_of_old_objects
from tests.unit.runtime.reactor_parts import NoEffects, new_server
from tests.unit.server.client import Client

builtin_commands.load()

Connect = Callable[[], trio.SocketStream]


WITH_EPOLL = pytest.param(
    True, id="epoll", marks=pytest.mark.skipif(not HAS_EPOLL, reason="this system has no epoll")
)
WITH_SELECTOR = pytest.param(False, id="selector")


@pytest.fixture(params=[WITH_EPOLL, WITH_SELECTOR])
async def reactor(request: pytest.FixtureRequest, nursery: trio.Nursery) -> AsyncIterator[Reactor]:
    reactor = Reactor(new_server(), NoEffects(), nursery, poller=None if request.param else SelectorPoller())
    nursery.start_soon(reactor.run)
    yield reactor
    for session in list(reactor.server.sessions.values()):
        reactor.close_session(session)


@pytest.fixture
async def connect(reactor: Reactor) -> AsyncIterator[Connect]:
    """Makes clients of the reactor, each over a pair of connected sockets."""
    clients: list[trio.SocketStream] = []

    def connect_one() -> trio.SocketStream:
        ours, theirs = socket.socketpair()
        theirs.setblocking(False)
        reactor.accept(theirs)
        clients.append(trio.SocketStream(trio.socket.from_stdlib_socket(ours)))
        return clients[-1]

    yield connect_one
    for client in clients:
        await client.aclose()


async def receive_exactly(stream: trio.SocketStream, size: int) -> bytes:
    data = b""
    with trio.fail_after(20):
        while len(data) < size:
            more = await stream.receive_some(65536)
            assert more, data
            data += more
    return data


async def test_a_client_is_answered_in_order(connect: Connect) -> None:
    client = connect()
    await client.send_all(b"SET k v\r\nGET k\r\nINCR n\r\nnonsense\r\n")
    expected = b"+OK\r\n$1\r\nv\r\n:1\r\n-ERR unknown command 'nonsense'\r\n"
    assert await receive_exactly(client, len(expected)) == expected


async def send_and_leave(reactor: Reactor, client: trio.SocketStream, data: bytes) -> None:
    await client.send_all(data)
    await client.aclose()
    with trio.fail_after(60):
        while reactor.connections:
            reactor.turn(reactor.epoll.poll(0))
            await trio.lowlevel.checkpoint()


@pytest.mark.parametrize("wait", [b"BLPOP none 0", b"WAIT 1 0"])
async def test_a_client_that_has_gone_is_served_up_to_a_command_that_waits(
    reactor: Reactor, connect: Connect, wait: bytes
) -> None:
    await send_and_leave(reactor, connect(), b"INCR n\r\n" * 3500 + wait + b"\r\nINCR n\r\n")
    assert Client(reactor.server, "127.0.0.1:50001")("INCR", "n") == 3501


async def test_a_discarded_reply_is_no_receipt_of_a_pop(nursery: trio.Nursery) -> None:
    config = Config()
    config.at_least_once_pops = True
    reactor = Reactor(new_server(config), NoEffects(), nursery)
    observer = Client(reactor.server, "127.0.0.1:50001")
    observer("RPUSH", "jobs", "job")
    ours, theirs = socket.socketpair()
    theirs.setblocking(False)
    reactor.accept(theirs)
    client = trio.SocketStream(trio.socket.from_stdlib_socket(ours))
    await send_and_leave(reactor, client, b"LPOP jobs\r\n" + b"INCR %b\r\n" % (b"n" * 1000) * 100)
    reactor.turn([])  # pushes the abandoned pops back
    assert (observer("LLEN", "jobs"), observer("INCR", "n" * 1000)) == (1, 101)


async def test_a_restore_in_steps_ends_after_the_client_has_sent_eof(
    reactor: Reactor, connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    source, client = Node(1), connect()
    for number in range(100):
        source("VADD", "v", "VALUES", 1, 1, number, "SETATTR", Random(number).randbytes(2000))
    monkeypatch.setattr(stepping, "MAX_STEPS_PER_SLICE", 1)
    await client.send_all(encode_command([b"RESTORE", b"v", b"0", source("DUMP", "v")]) + b"VCARD v\r\n")
    await client.send_eof()
    with trio.fail_after(60):
        while reactor.server.sessions:
            reactor.turn([])
            await trio.lowlevel.checkpoint()
    assert await receive_exactly(client, 11) == b"+OK\r\n:100\r\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("commands", "end"),
    [
        (b"FT.DROPINDEX i DD\r\n", b"+OK\r\n"),
        (b"FT.AGGREGATE i * APPLY upper(@t) AS u GROUPBY 1 @u LIMIT 0 1 TIMEOUT 0\r\nINCR n\r\n", b":1\r\n"),
    ],
    ids=["a write in steps", "a write behind a query"],
)
async def test_eof_loses_no_write(
    reactor: Reactor, connect: Connect, monkeypatch: pytest.MonkeyPatch, commands: bytes, end: bytes
) -> None:
    server, client = reactor.server, connect()
    filler = Client(server, "127.0.0.1:50001")
    filler("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "SORTABLE")
    for number in range(2000):
        filler("HSET", f"d:{number}", "t", f"number{number}")
    monkeypatch.setattr(stepping, "MAX_STEPS_PER_SLICE", 1)
    await client.send_all(commands)
    await client.send_eof()
    with trio.fail_after(60):
        while reactor.connections:
            reactor.turn([])
            await trio.lowlevel.checkpoint()
    assert (await client.receive_some()).endswith(end)


async def test_clients_are_served_concurrently(connect: Connect) -> None:
    clients = [connect() for _ in range(20)]
    for number, client in enumerate(clients):
        await client.send_all(b"SET k%d %d\r\n" % (number, number))
    for client in clients:
        assert await receive_exactly(client, 5) == b"+OK\r\n"


async def test_a_reply_larger_than_the_socket_buffer_arrives_complete(connect: Connect) -> None:
    client = connect()
    value = b"x" * 3_000_000
    await client.send_all(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n%b\r\n" % (len(value), value))
    assert await receive_exactly(client, 5) == b"+OK\r\n"
    await client.send_all(b"GET k\r\nPING\r\n")
    answer = await receive_exactly(client, len(value) + len(b"$3000000\r\n\r\n+PONG\r\n"))
    assert answer == b"$3000000\r\n%b\r\n+PONG\r\n" % value


async def test_a_large_reply_from_the_turn_of_another_client_arrives_complete(connect: Connect) -> None:
    reader, writer, value = connect(), connect(), b"x" * 3_000_000
    await reader.send_all(b"PING\r\nBLPOP k 0\r\n")
    assert await receive_exactly(reader, 7) == b"+PONG\r\n"
    await writer.send_all(b"*3\r\n$5\r\nRPUSH\r\n$1\r\nk\r\n$%d\r\n%b\r\n" % (len(value), value))
    expected = b"*2\r\n$1\r\nk\r\n$%d\r\n%b\r\n" % (len(value), value)
    assert await receive_exactly(reader, len(expected)) == expected


async def test_unsent_output_counts_as_used_memory(reactor: Reactor, connect: Connect) -> None:
    client, memory = connect(), reactor.server.memory
    await client.send_all(b"SET k %b\r\n" % (b"x" * 60_000))
    assert await receive_exactly(client, 5) == b"+OK\r\n"
    await client.send_all(b"GET k\r\n")
    await receive_exactly(client, 60_010)
    assert memory.client_bytes() < 60_000
    await client.send_all(b"GET k\r\n" * 50)
    with trio.fail_after(20):
        while memory.client_bytes() < 60_000:  # noqa: ASYNC110 (it is not announced)
            await trio.sleep(0.01)


async def test_the_available_part_of_a_large_argument_is_read_in_one_turn(nursery: trio.Nursery) -> None:
    reactor = Reactor(new_server(), NoEffects(), nursery)
    ours, theirs = socket.socketpair()
    for one in (ours, theirs):
        one.setblocking(False)
    reactor.accept(theirs)
    (session,) = reactor.server.sessions.values()
    sent = ours.send(b"*2\r\n$3\r\nGET\r\n$1000000\r\n" + b"x" * 200_000)
    assert sent > 2 * READ_SIZE
    reactor.turn([(session.fd, READABLE)])
    assert session.parser.buffered == sent
    reactor.close_session(session)
    ours.close()


@pytest.mark.slow
async def test_a_long_pipeline_is_read_in_large_chunks(nursery: trio.Nursery) -> None:
    reactor = Reactor(new_server(), NoEffects(), nursery)
    ours, theirs = socket.socketpair()
    for one in (ours, theirs):
        one.setblocking(False)
    reactor.accept(theirs)
    (connection,) = reactor.connections.values()
    reads: list[int] = []

    def receive(size: int) -> bytes:
        reads.append(size)
        return theirs.recv(size)

    connection.receive = receive  # type: ignore[assignment]
    stream = memoryview(b"*3\r\n$3\r\nSET\r\n$4\r\n{3}p\r\n$1\r\nx\r\n" * 100_000)
    sent = answered = 0
    while answered < 5 * 100_000:
        with suppress(BlockingIOError):
            sent += ours.send(stream[sent:])
        reactor.turn([(connection.fd, READABLE)])
        with suppress(BlockingIOError):
            answered += len(ours.recv(1 << 20))
    assert len(reads) < 4 * len(stream) / READ_SIZE + answered / 5000
    reactor.close_session(connection.session)
    ours.close()


@pytest.mark.slow
async def test_a_long_pipeline_is_answered_over_several_turns(connect: Connect) -> None:
    client = connect()
    async with trio.open_nursery() as sending:
        sending.start_soon(client.send_all, b"INCR n\r\n" * 5000)
        expected = b"".join(b":%d\r\n" % number for number in range(1, 5001))
        assert await receive_exactly(client, len(expected)) == expected


async def test_a_disconnected_client_is_removed(reactor: Reactor, connect: Connect) -> None:
    client, other = connect(), connect()
    await client.aclose()
    with trio.fail_after(20):
        while len(reactor.server.sessions) > 1:  # noqa: ASYNC110 (a session does not announce its end)
            await trio.sleep(0.01)
    await other.send_all(b"PING\r\n")
    assert await receive_exactly(other, 7) == b"+PONG\r\n"


async def test_quit_is_answered_before_the_connection_closes(connect: Connect) -> None:
    client = connect()
    await client.send_all(b"QUIT\r\nPING\r\n")
    assert await receive_exactly(client, 5) == b"+OK\r\n"
    with trio.fail_after(20):
        assert await client.receive_some(100) == b""


@pytest.mark.slow
async def test_a_client_may_send_a_long_pipeline_before_it_reads(connect: Connect) -> None:
    client = connect()
    count, answer = 50_000, b"$100\r\n%b\r\n" % (b"v" * 100)
    await client.send_all(b"SET k %b\r\n" % (b"v" * 100))
    assert await receive_exactly(client, 5) == b"+OK\r\n"
    with trio.fail_after(60):
        await client.send_all(b"GET k\r\n" * count)
    assert await receive_exactly(client, len(answer) * count) == answer * count


async def test_a_client_that_never_reads_is_muted(
    reactor: Reactor, connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("shoal.node.runtime.network.client_sockets.READ_AHEAD_BYTES", 256 * 1024)
    client, other = connect(), connect()
    await client.send_all(b"SET k %b\r\n" % (b"v" * 60_000))
    assert await receive_exactly(client, 5) == b"+OK\r\n"
    async with trio.open_nursery() as sending:
        sending.start_soon(client.send_all, b"GET k\r\n" * 1_000_000)
        with trio.fail_after(20):
            while not reactor.muted:  # noqa: ASYNC110 (it is not announced)
                await trio.sleep(0.01)
        sending.cancel_scope.cancel()
    session = reactor.server.sessions[1]
    assert len(session.read_ahead) <= 256 * 1024 + 64 * 1024
    assert session.out_bytes <= MAX_UNSENT_BYTES + 2 * CREDIT_BYTES
    await other.send_all(b"PING\r\n")
    assert await receive_exactly(other, 7) == b"+PONG\r\n"


async def test_an_unauthenticated_client_has_a_small_output_limit(nursery: trio.Nursery) -> None:
    """The limit also holds when the unsent output grows by a few bytes at a time."""
    server = new_server(Config(requirepass="secret"))
    reactor = Reactor(server, NoEffects(), nursery)
    ours, theirs = socket.socketpair()
    theirs.setblocking(False)
    reactor.accept(theirs)
    (connection,) = reactor.connections.values()
    for _ in range(100_000):
        ours.sendall(b"GET k\r\n")
        reactor.turn([(connection.fd, READABLE)])
        if not reactor.connections:
            break
    assert not reactor.connections
    assert connection.session.out_bytes < 2048
    ours.close()


@pytest.mark.slow
async def test_commands_sent_before_eof_run_and_get_replies(connect: Connect) -> None:
    client = connect()
    await client.send_all(b"INCR n\r\n" * 30_000)
    await client.send_eof()
    expected = b"".join(b":%d\r\n" % number for number in range(1, 30_001))
    assert await receive_exactly(client, len(expected)) == expected
    with trio.fail_after(20):
        assert await client.receive_some(100) == b""


@pytest.mark.slow
async def test_a_long_reply_is_completed_after_eof(connect: Connect) -> None:
    client = connect()
    await client.send_all(b"SETRANGE k 9999999 x\r\n")
    assert await receive_exactly(client, 11) == b":10000000\r\n"
    await client.send_all(b"GET k\r\n")
    assert await client.receive_some(11) == b"$10000000\r\n"
    await client.send_eof()
    await receive_exactly(client, 10_000_002)
    with trio.fail_after(20):
        assert await client.receive_some(100) == b""


async def test_a_client_that_disconnects_with_pending_commands_is_removed(
    reactor: Reactor, connect: Connect
) -> None:
    client, other = connect(), connect()
    await client.send_all(b"SET k %b\r\n" % (b"v" * 60_000) + b"GET k\r\n" * 5000)
    assert await client.receive_some(5) == b"+OK\r\n"
    await client.aclose()
    with trio.fail_after(20):
        while len(reactor.server.sessions) > 1:  # noqa: ASYNC110 (a session does not announce its end)
            await trio.sleep(0.01)
    await other.send_all(b"PING\r\n")
    assert await receive_exactly(other, 7) == b"+PONG\r\n"


async def test_a_registered_socket_gets_callbacks_until_it_is_unregistered(reactor: Reactor) -> None:
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    received: list[bytes] = []

    def on_ready() -> None:
        try:
            received.append(ours.recv(100))
        except BlockingIOError:
            received.append(b"(writable)")

    async def wait_for(count: int) -> None:
        with trio.fail_after(20):
            while len(received) < count:
                await trio.lowlevel.checkpoint()

    reactor.register(ours, on_ready)
    theirs.send(b"first")
    await wait_for(1)
    reactor.watch_writable(ours, is_wanted=True)
    await wait_for(2)
    reactor.watch_writable(ours, is_wanted=False)
    assert received[:2] == [b"first", b"(writable)"]
    seen = len(received)
    theirs.send(b"second")
    await wait_for(seen + 1)
    assert received[-1] == b"second"
    reactor.unregister(ours)
    ours.close()
    theirs.close()
    assert not reactor.callbacks


@pytest.mark.slow
async def test_a_turn_that_creates_many_containers_ends_with_a_collection(
    reactor: Reactor, connect: Connect
) -> None:
    client = connect()
    commands = b"".join(b"XADD s:%d 1 f v\r\n" % number for number in range(2 * END_OF_TURN_THRESHOLD))
    await client.send_all(commands)
    await receive_exactly(client, len(b"$3\r\n1-0\r\n") * 2 * END_OF_TURN_THRESHOLD)
    assert id(reactor.server.keyspace.databases[0].stored(b"s:1")) in ids_of_old_objects()


async def test_little_is_read_from_a_paused_client_before_it_authenticates(
    reactor: Reactor, connect: Connect
) -> None:
    admin = connect()
    for command in (b"CONFIG SET requirepass secret\r\n", b"CLIENT PAUSE 1000000 ALL\r\n"):
        await admin.send_all(command)
        assert await admin.receive_some() == b"+OK\r\n"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(connect().send_all, b"AUTH guess\r\n" * 4_000_000)
        while not reactor.muted:
            await trio.lowlevel.checkpoint()
        nursery.cancel_scope.cancel()
    assert all(len(connection.session.read_ahead) <= 2 * READ_SIZE for connection in reactor.muted)


async def test_a_client_that_hides_its_address_with_a_reset_is_not_local(reactor: Reactor) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listening:
        with socket.create_connection(listening.getsockname()) as client:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            client.sendall(b"FLUSHALL\r\n")
        accepted, _ = listening.accept()
    with suppress(OSError):
        while accepted.getpeername():  # until the reset has arrived
            await trio.lowlevel.checkpoint()
    assert accepted.recv(100, socket.MSG_PEEK) == b"FLUSHALL\r\n"
    assert reactor.accept(accepted) is None


async def test_a_client_gets_no_busy_error_right_after_a_debugger_has_left(
    reactor: Reactor, connect: Connect
) -> None:
    debugger, other = connect(), connect()
    await debugger.send_all(b'SCRIPT DEBUG SYNC\r\nEVAL "return 1" 0\r\n')
    await receive_exactly(debugger, len(b"+OK\r\n*"))
    with socket.fromfd(other.socket.fileno(), socket.AF_UNIX, socket.SOCK_STREAM) as without_checkpoint:
        debugger.socket.shutdown(socket.SHUT_WR)
        without_checkpoint.sendall(b"PING\r\n")
    reactor.turn([(fd, READABLE) for fd in reactor.connections])
    assert await receive_exactly(other, 7) == b"+PONG\r\n"


async def test_a_timeout_ends_the_sleep(connect: Connect) -> None:
    """This reactor has no ticks, so nothing else would start a turn."""
    client, began = connect(), time.monotonic()
    await client.send_all(encode_command([b"BLPOP", b"list", b"0.02"]))
    assert await receive_exactly(client, 5) == b"*-1\r\n"
    assert time.monotonic() - began >= 0.02


async def test_a_long_timeout_ends_the_sleep_while_the_ticks_are_paused(
    reactor: Reactor, connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("shoal.node.runtime.network.reactor.MAX_ALARM_MS", 0)
    reactor.server.cron_is_paused = True
    client = connect()
    await client.send_all(b"BLPOP list 0.15\r\n")
    assert await receive_exactly(client, 5) == b"*-1\r\n"


async def test_an_expiry_ends_the_sleep(connect: Connect) -> None:
    listener, client = connect(), connect()
    await listener.send_all(b"CONFIG SET notify-keyspace-events Ex\r\nSUBSCRIBE __keyevent@0__:expired\r\n")
    await receive_exactly(
        listener, len(b"+OK\r\n*3\r\n$9\r\nsubscribe\r\n$22\r\n__keyevent@0__:expired\r\n:1\r\n")
    )
    await client.send_all(encode_command([b"SET", b"k", b"v", b"PX", b"30"]))
    expected = encode_command([b"message", b"__keyevent@0__:expired", b"k"])
    assert await receive_exactly(listener, len(expected)) == expected


async def test_a_job_that_another_task_leaves_ends_the_sleep(reactor: Reactor, connect: Connect) -> None:
    client = connect()
    await trio.testing.wait_all_tasks_blocked()
    (session,) = reactor.server.sessions.values()
    reactor.server.receive(session, b"BLPOP list 0.01\r\n")
    reactor.finish_turn()
    assert await receive_exactly(client, 5) == b"*-1\r\n"
