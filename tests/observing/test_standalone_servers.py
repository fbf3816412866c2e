"""The figures of real servers, and the tools on nodes that are not in cluster mode."""

from __future__ import annotations

from contextlib import asynccontextmanager, suppress
from math import inf

import hiredis
import pytest
import trio

from shoal.cli.live.monitor import Monitor
from shoal.cli.network.addresses import parse_address
from shoal.cli.network.client import Credentials
from shoal.cli.observe.observer import observing
from tests.cli.conftest import shoal, shoal_process
from tests.processes.launcher import SHOAL
from tests.processes.nodes import running_node, running_nodes, wait_until
from tests.support.patience import attempts
from tests.support.peers import REDIS7_SERVER, VALKEY9_SERVER, needs
from tests.support.ports import HOST

pytestmark = pytest.mark.processes

SERVERS = [
    pytest.param(SHOAL, id="shoal"),
    *(
        pytest.param((str(path),), id=path.name, marks=needs(path))
        for path in (REDIS7_SERVER, VALKEY9_SERVER)
    ),
]


@asynccontextmanager
async def monitoring(address: str, *login: str):
    async with observing(parse_address(address), Credentials(*login), with_traffic=True) as observer:
        yield Monitor(observer)


async def tool(*arguments: object):
    return await trio.to_thread.run_sync(shoal, *arguments)


async def update_until(monitor: Monitor, condition):
    for _ in attempts():
        await monitor.update(inf)
        if condition(monitor.overview):
            return monitor.overview
    raise AssertionError(monitor.overview)


@pytest.mark.parametrize("server", SERVERS)
async def test_the_figures_are_those_of_the_clients_even_after_a_restart(tmp_path, server):
    with running_node(tmp_path, "--slowlog-log-slower-than", "0", command=server) as node:
        async with monitoring(node.address) as monitor:
            await monitor.update(inf)
            overview = monitor.overview
            assert [overview.total_texts[name] for name in ("Commands/s", "Errors/s", "Latency p99")] == [
                "0",
                "0",
                "idle",
            ]
            assert overview.nodes[0].disk == "none"

            for command in ("SET \x1b<b> 1", "GET \x1b<b>", "GET a", "GET b", "GET c", "LPUSH a", "SAVE"):
                with suppress(hiredis.ReplyError):
                    node.ask(*command.split())
            await monitor.update(inf)
            overview, sample = monitor.overview, monitor.history[-1]
            assert {each.name for each in overview.commands} == {"SET", "GET", "SAVE"}
            assert [(each.code, each.count) for each in overview.error_replies] == [("ERR", 1)]
            assert (sample.hit_percent, sample.keys) == (25, 1)
            assert sample.slowest_us >= sample.latency_us > 0
            others = ("PING", "HELLO", "SAVE")
            slow = [each.command for each in overview.slow_log if not each.command.startswith(others)]
            assert slow == ["GET c", "GET b", "GET a", r"GET \x1b<b>", r"SET \x1b<b> 1"]

            node.ask("INFO")  # as a second dashboard does
            node.ask("LATENCY", "LATEST")
            await monitor.update(inf)
            assert {each.name for each in monitor.overview.commands} == {"SET", "GET", "SAVE"}
            assert overview.nodes[0].disk.endswith("ago")

            node.ask(
                "CONFIG", "SET", "maxmemory-policy", "allkeys-random", "maxmemory", 1, "appendonly", "yes"
            )
            await update_until(monitor, lambda _: monitor.history[-1].evictions)
            assert monitor.overview.nodes[0].disk == "AOF"

            node.kill()
            await update_until(monitor, lambda overview: overview.state == "unreachable")
            node.start()
            overview = await update_until(monitor, lambda overview: overview.total_texts["Commands/s"] == "0")
    assert "GET c" in [each.command for each in overview.slow_log]
    assert f"{node.address} stopped answering" in [event.text for event in overview.events]
    assert [event.text for event in overview.events].count(f"{node.address} was started") == 2


@pytest.mark.parametrize("server", SERVERS[:2])
async def test_a_user_is_told_which_commands_are_missing(tmp_path, server):
    with running_node(tmp_path, command=server) as node:
        node.ask("ACL", "SETUSER", "viewer", "on", ">secret", "+info")
        async with monitoring(node.address, "viewer", "secret") as monitor:
            denied = node.info("errorstats")
            await monitor.update(inf)
            assert node.info("errorstats") == denied
    overview = monitor.overview
    assert overview.slow_note == f"No data from {node.address}. The user may not run SLOWLOG GET."
    assert overview.latency_note.endswith("The user may not run LATENCY HISTOGRAM.")
    assert (overview.total_texts["Latency p99"], overview.total_texts["Errors/s"]) == ("unknown", "0")


async def test_a_primary_and_its_replicas_are_found_and_remembered(tmp_path):
    with running_nodes(tmp_path, 3) as (primary, first, second):
        for replica in (first, second):
            replica.ask("REPLICAOF", HOST, primary.port)
        wait_until(lambda: primary.ask("INFO", "replication").count("state=online") == 2, "both are in sync")
        assert "3 of 3 nodes answer" in (await tool("why", "cluster", first.address)).out
        async with monitoring(f"localhost:{primary.port}") as monitor:
            assert monitor.overview.description.startswith("Standalone server with 2 replicas")
            first.kill()
            second.ask("REPLICAOF", "NO", "ONE")
            overview = await update_until(monitor, lambda overview: overview.problems and overview.cautions)
        assert [(node.address, node.role, node.state) for node in overview.nodes] == [
            (first.address, "replica", "no answer"),
            (f"localhost:{primary.port}", "primary", "ok"),
            (second.address, "primary", "ok"),
        ]
        assert [node.slots for node in overview.nodes] == [0, 0, 0]
        assert len(overview.problems) == 1, "two plain primaries do not compete for slots"
        assert f"{second.address} became a primary" in [event.text for event in overview.events]

        primary.kill()
        second.ask("REPLICAOF", HOST, primary.port)
        outcome = await tool("why", "some-key", second.address)
        assert outcome.status == 1
        assert f"send REPLICAOF NO ONE to {second.address}" in outcome.out
        assert f"{second.address} was started" in (await tool("events", second.address)).out
        (promotion,) = (line.split() for line in outcome.out.splitlines() if "shoal cli" in line)
        assert shoal_process(*promotion[1:]).status == 0
        assert second.ask("SET", "some-key", "value") == "OK"
