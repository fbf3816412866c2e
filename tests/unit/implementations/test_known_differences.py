"""The shortest forms of differences that random scenarios have found."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.sim.nodes.node import PORT
from tests.unit.implementations.reference import Outcome
from tests.unit.implementations.situations import DurableMode

WITHOUT_DATA = [("PING",), ("ECHO", "a"), ("TIME",), ("DBSIZE",), ("PUBLISH", "news", "a"), ("UNWATCH",)]


def commands_beside_an_unconfirmed_write() -> Iterator[Outcome]:
    situation = DurableMode(0)
    cluster, primary = situation.cluster, situation.primary
    clients = [cluster.connect(primary) for _ in WITHOUT_DATA]
    for client in clients:
        client.send(("GET", "b"))
    cluster.run(100)
    cluster.network.cut([primary.host], [situation.other.host], PORT)
    cluster.connect(primary).send(("SET", "b", 1))
    cluster.run(10)
    for client, command in zip(clients, WITHOUT_DATA, strict=True):
        client.send(command)
    cluster.run(10)
    yield {command[0]: client.replies[1:] for client, command in zip(clients, WITHOUT_DATA, strict=True)}


@pytest.mark.slow
def test_a_command_without_data_does_not_wait_for_the_write_of_another_client(pure):
    (replies,) = pure.compare(commands_beside_an_unconfirmed_write)
    assert all(replies.values())


def markers_after_a_long_reply() -> Iterator[Outcome]:
    situation = DurableMode(0)
    cluster, primary = situation.cluster, situation.primary
    situation.tell(primary, "CONFIG SET maxmemory-clients 9mb", "SET b " + "x" * 70_000)
    client, stream = cluster.connect(primary), primary.server.replication.stream
    cluster.run(10)
    before = stream.marker.sequence
    client.send(("GETDEL", "b"), ("SET", "b", 1))
    cluster.run(100)
    yield {"replies": len(client.replies), "markers": stream.marker.sequence - before}


@pytest.mark.slow
def test_maxmemory_clients_does_not_split_a_pipeline_into_more_turns(pure):
    assert pure.compare(markers_after_a_long_reply) == [{"replies": 2, "markers": 1}]
