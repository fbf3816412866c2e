"""Outbound links open, fail and close without a task of their own."""

from __future__ import annotations

import errno
import os
import socket
import sys
from collections.abc import Iterator
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from shoal.cluster.effects import CloseLink, Connect
from shoal.cluster.events import LinkClosed, LinkConnected
from shoal.node.runtime.network.listener import RETRY_AFTER_S
from tests.unit.runtime.network.bus_events import MEMBER, RecordingHandler, served_bus, until


@pytest.fixture
def listening() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as sock:
        yield sock


@pytest.fixture
def refusing() -> Iterator[socket.socket]:
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        yield sock


def resolve_names_to(*sockets: socket.socket) -> None:
    async def getaddrinfo(*query: object) -> list[tuple[object, ...]]:
        if not sockets:
            raise socket.gaierror("unknown name")
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", sock.getsockname()) for sock in sockets]

    trio.socket.set_custom_hostname_resolver(SimpleNamespace(getaddrinfo=getaddrinfo))


async def test_links_in_both_directions_have_no_tasks(listening) -> None:
    handler = RecordingHandler()
    async with served_bus(handler) as bus:
        listening.setblocking(False)
        bus.listen(listening)
        for link in range(1, 21):
            bus.connect(Connect(link, MEMBER, *listening.getsockname()))
        assert len(bus.nursery.child_tasks) == 1
        await until(lambda: len(bus.links) == 40 and len(handler.events) == 20)
        assert set(handler.events) == set(map(LinkConnected, range(1, 21)))
        assert len(bus.nursery.child_tasks) == 2  # the reactor, and the timeout of the silent links


@pytest.mark.parametrize("host", ["127.0.0.1", "peer.test"])
async def test_a_refusal_is_reported_as_one(refusing, host) -> None:
    resolve_names_to(refusing)
    handler = RecordingHandler()
    async with served_bus(handler) as bus:
        bus.connect(Connect(1, MEMBER, host, refusing.getsockname()[1]))
        assert not handler.events
        await until(lambda: not bus.links)
    assert handler.events == [LinkClosed(1, os.strerror(errno.ECONNREFUSED), refused=True)]


async def test_the_next_address_of_a_name_is_tried(refusing, listening) -> None:
    resolve_names_to(refusing, listening)
    handler = RecordingHandler()
    async with served_bus(handler) as bus:
        bus.connect(Connect(1, MEMBER, "peer.test", 1))
        await until(lambda: bool(handler.events))
        assert handler.events == [LinkConnected(1)]


@pytest.mark.skipif(sys.platform != "linux", reason="needs a second loopback address")
@pytest.mark.parametrize("host", ["127.0.0.1", "peer.test"])
async def test_a_link_connects_from_bind_source_addr(listening, host) -> None:
    resolve_names_to(listening)
    handler = RecordingHandler()
    async with served_bus(handler) as bus:
        bus.source_ip = "127.0.0.2"
        bus.connect(Connect(1, MEMBER, host, listening.getsockname()[1]))
        await until(lambda: bool(handler.events))
        assert handler.events == [LinkConnected(1)]
        assert bus.links[1].local_ip == "127.0.0.2"


async def test_a_source_of_another_family_fails_the_link(listening) -> None:
    handler = RecordingHandler()
    async with served_bus(handler) as bus:
        bus.source_ip = "::1"
        bus.connect(Connect(1, MEMBER, *listening.getsockname()))
        await until(lambda: not bus.links)
    assert handler.events == [LinkClosed(1, "no address of 127.0.0.1 accepts connections")]


async def test_an_unknown_name_is_no_refusal() -> None:
    resolve_names_to()
    handler = RecordingHandler()
    async with served_bus(handler) as bus:
        bus.connect(Connect(1, MEMBER, "peer.test", 1))
        await until(lambda: not bus.links)
    assert handler.events == [LinkClosed(1, "unknown name")]


async def test_a_lack_of_descriptors_is_reported_after_the_turn(listening, monkeypatch) -> None:
    def fail(route: object) -> None:
        raise OSError(errno.EMFILE, "")

    monkeypatch.setattr("shoal.node.runtime.network.bus_dialing._begin", fail)
    handler = RecordingHandler()
    async with served_bus(handler) as bus:
        bus.connect(Connect(1, MEMBER, *listening.getsockname()))
        assert not handler.events
        await until(lambda: not bus.links)
    assert handler.events == [LinkClosed(1, os.strerror(errno.EMFILE))]


async def test_a_listener_without_descriptors_backs_off_and_then_accepts(listening) -> None:
    attempts: list[float] = []

    def accept() -> tuple[socket.socket, object]:
        attempts.append(trio.current_time())
        if len(attempts) <= 2:
            raise OSError(errno.EMFILE, "")
        return listening.accept()

    async with served_bus(RecordingHandler()) as bus:
        listening.setblocking(False)
        bus.listen(SimpleNamespace(fileno=listening.fileno, accept=accept))
        with socket.create_connection(listening.getsockname()):
            await until(lambda: bool(bus.links))
    assert attempts[1] >= attempts[0] + RETRY_AFTER_S
    assert attempts[2] >= attempts[1] + RETRY_AFTER_S


async def test_a_port_above_65535_fails_only_its_link() -> None:
    """A line of nodes.conf without a bus port implies the client port plus 10,000."""
    handler = RecordingHandler()
    async with served_bus(handler) as bus:
        bus.connect(Connect(1, MEMBER, "127.0.0.1", 70000))
        await until(lambda: not bus.links)
    assert handler.events == [LinkClosed(1, os.strerror(errno.EINVAL))]


@pytest.mark.parametrize("host", ["127.0.0.1", "peer.test"])
@pytest.mark.parametrize("is_by_machine", [True, False])
async def test_a_link_that_is_closed_while_it_opens_never_connects(listening, host, is_by_machine) -> None:
    resolve_names_to(listening)
    handler = RecordingHandler()
    async with served_bus(handler) as bus:
        bus.connect(Connect(1, MEMBER, host, listening.getsockname()[1]))
        if is_by_machine:
            bus.close(CloseLink(1))
        else:
            bus.drop_links()
        await trio.testing.wait_all_tasks_blocked()
        assert not (bus.links or bus._polled)
    assert handler.events == ([] if is_by_machine else [LinkClosed(1)])
