"""The network between the nodes."""

from contextlib import ExitStack

import pytest
import trio

from shoal.cli.supervisor.ports import reserve_port
from shoal.cli.torture.proxies import Network


async def test_a_cut_holds_back_one_direction_until_it_heals(nursery):
    network = Network(nursery)
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    with ExitStack() as cleanup, listener.socket:
        port = reserve_port(cleanup)
        network.open_proxy(port, listener.socket.getsockname()[1], "127.0.0.2")
        network.cut([("127.0.0.3", "127.0.0.2")])
        caller = await trio.open_tcp_stream("127.0.0.1", port, local_address="127.0.0.3")
        async with caller, await listener.accept() as node:
            await caller.send_all(b"?")
            await caller.send_eof()
            for _ in range(10):
                await node.send_all(b"!")
                assert await caller.receive_some() == b"!"
            with trio.move_on_after(0.05):
                pytest.fail(f"{await node.receive_some()} crossed the cut")
            network.heal()
            assert [data async for data in node] == [b"?"]

        network.close_proxy(port)
        with trio.socket.socket() as probe, pytest.raises(ConnectionRefusedError):
            await probe.connect(("127.0.0.1", port))
