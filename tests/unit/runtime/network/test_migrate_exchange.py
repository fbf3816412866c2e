"""One MIGRATE's conversation with its target."""

from __future__ import annotations

import socket

import pytest

from shoal.node.persistence.restore_keys_payload import MovingKey
from shoal.node.runtime.network.migrate_exchange import Exchange, TargetFailed, TargetLink
from shoal.node.server.state.effects import MigrateKeys
from tests.unit.server.client import World


def test_the_replies_of_a_target_that_has_exited_count_although_sending_fails() -> None:
    keys = MovingKey(b"small", 0, b"value"), MovingKey(b"large", 0, World().server.rng.randbytes(2_000_000))
    request = MigrateKeys(World().client().session, "target", 1, 0, 1000, keys)
    exchange = Exchange(request, lambda: 0.0, is_cluster=False, pads_listpacks=False)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.setblocking(False)
        exchange.begin(TargetLink(ours, ("target", 1)))
        theirs.sendall(b"+OK\r\n+OK\r\n")  # for SELECT and the first key
        theirs.close()
        with pytest.raises(TargetFailed, match="writing"):
            exchange.advance()
    assert exchange.restored == [b"small"]
