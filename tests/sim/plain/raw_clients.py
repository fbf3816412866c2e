"""Plain clients that pipeline, half-close their connection or stop reading."""

from __future__ import annotations


def send(client, lines, *, then_eof=False):
    client._client.send(*[line.split() for line in lines.split(";")])
    if then_eof:
        client._client.socket.half_close()


def all_replies(cluster, client):
    cluster.run_until(lambda: not client.is_open, "the node closes the connection")
    return client.drain()


def take_nothing(data):
    raise BlockingIOError
