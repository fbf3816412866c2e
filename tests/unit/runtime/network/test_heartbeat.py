"""Heartbeats, which a thread sends concurrently with the node's other packets."""

from __future__ import annotations

import os
import socket
from threading import Event as ThreadEvent
from threading import Thread

import pytest
import trio
import trio.testing

from shoal.cluster.bus.messages import Header, Module, NodeFlag, Update
from shoal.cluster.bus.wire import PacketReader, decode, encode
from shoal.cluster.effects import CloseLink, Connect, Send
from shoal.cluster.settings import MAX_BUSY_SECONDS, ClusterSettings, max_busy_seconds
from shoal.node.runtime.disk.disk import Disk
from shoal.node.runtime.network.heartbeat import Heartbeat
from shoal.node.runtime.process.blocking_io import BLOCKING_IO
from shoal.node.runtime.system import let_links_read
from tests.unit.runtime.network.bus_events import RecordingHandler, served_bus, until

NODE = "a" * 40
HEADER = Header(NODE, 1, 1, 0, bytes(2048), None, "", 7000, 17000, 0, NodeFlag.PRIMARY, cluster_ok=True)
HEARTBEAT = Update(HEADER, 0, NODE, bytes(2048))
PACKETS = 3000


@pytest.mark.slow
async def test_a_heartbeat_never_lands_inside_another_packet() -> None:
    """The peer reads slowly, so that packets are cut at any place, while two threads send."""
    handler, is_over, received = RecordingHandler(), ThreadEvent(), bytearray()
    with socket.create_server(("127.0.0.1", 0)) as listening:
        async with served_bus(handler) as bus:
            bus.connect(Connect(1, NODE, *listening.getsockname()))
            await until(lambda: bool(handler.events))
            theirs, _ = listening.accept()

            def beat() -> None:
                while not is_over.is_set():
                    bus.send_heartbeat(encode(HEARTBEAT))

            def read() -> None:
                while data := theirs.recv(50_001):
                    received.extend(data)

            beating, reading = Thread(target=beat), Thread(target=read)
            beating.start()
            reading.start()
            for number in range(PACKETS):
                bus.send(Send(1, Module(HEADER, number, 0, bytes(number * 7))))
                if number % 10 == 0:
                    await trio.lowlevel.checkpoint()
            is_over.set()
            await trio.to_thread.run_sync(beating.join)
            link = bus.links[1]
            await until(lambda: not link.unsent)
            bus.close(CloseLink(1))
            await until(lambda: link.socket is not None and link.socket.fileno() < 0)
        reading.join(10)
        theirs.close()
    messages = [decode(packet) for packet in PacketReader().feed(bytes(received))]
    numbers = [message.module for message in messages if isinstance(message, Module)]
    assert numbers == list(range(PACKETS))
    assert HEARTBEAT in messages


async def test_the_last_packet_reaches_a_member_whose_outbound_link_is_backed_up() -> None:
    handler = RecordingHandler()
    handler.is_member = lambda node_id: True
    with (
        socket.create_server(("127.0.0.1", 0)) as listening,
        socket.create_connection(listening.getsockname(), timeout=10) as theirs,
    ):
        ours, _ = listening.accept()
        ours.setblocking(False)
        theirs.sendall(encode(HEARTBEAT))
        async with served_bus(handler) as bus:
            bus.accept(ours)
            bus.connect(Connect(1, NODE, *listening.getsockname()))
            await until(lambda: len(handler.events) == 2)
            while not bus.links[1].unsent:
                bus.send(Send(1, Module(HEADER, 0, 0, bytes(100_000))))
            bus.send_last(encode(HEARTBEAT))
            bus.drop_links()
        with theirs.makefile("rb") as received:
            assert received.read() == encode(HEARTBEAT)


def test_heartbeats_stop_while_replicas_can_still_stand_for_election() -> None:
    settings = ClusterSettings(node_timeout_ms=2000, replica_validity_factor=10)
    assert max_busy_seconds(settings) == 18
    settings.node_timeout_ms = 15_000
    assert max_busy_seconds(settings) == MAX_BUSY_SECONDS
    settings.replica_validity_factor = 1
    assert max_busy_seconds(settings) == 0


async def test_links_are_read_before_a_late_tick(nursery) -> None:
    ours, theirs = socket.socketpair()
    received = []

    async def read() -> None:
        await trio.lowlevel.wait_readable(ours)
        received.append(ours.recv(4))

    with ours, theirs:
        for count in range(1, 100):  # trio chooses the order of tasks at random
            nursery.start_soon(read)
            await trio.testing.wait_all_tasks_blocked()
            theirs.send(b"pong")
            await let_links_read()
            assert len(received) == count


def test_heartbeats_cover_a_series_of_file_operations_but_not_one_that_blocks() -> None:
    sent: list[bytes] = []
    heartbeat = Heartbeat(ClusterSettings(), sent.append, lambda: False, BLOCKING_IO, pytest.fail)
    heartbeat.mark_served(HEADER)
    reader, writer = os.pipe()
    data = bytes(1 << 20)

    def beat_during_write() -> None:
        left = len(data) - len(os.read(reader, 1))
        for _ in range(3):
            heartbeat.beat(heartbeat.interval_seconds)
        while left:
            left -= len(os.read(reader, left))

    for writes in (1, 2):
        thread = Thread(target=beat_during_write)
        thread.start()
        Disk().write_all(writer, data)
        thread.join()
        assert len(sent) == writes
    os.close(reader)
    os.close(writer)
