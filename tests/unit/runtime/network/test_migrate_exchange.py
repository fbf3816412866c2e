"""One MIGRATE's conversation with its target."""

from __future__ import annotations

import socket

import pytest

from shoal.node.persistence.restore_keys_payload import MovingKey
from shoal.node.runtime.network.migrate_exchange import Exchange, TargetFailed, TargetLink
from shoal.node.server.state.effects import MigrateKeys
from tests.unit.server.client import World

BUSY = b"-BUSYKEY Target key name already exists.\r\n"
GONE = b":-2\r\n$-1\r\n"
"""The replies to PTTL and DUMP for a missing key."""


def test_the_replies_of_a_target_that_has_exited_count_although_sending_fails() -> None:
    keys = MovingKey(b"small", 0, b"value"), MovingKey(b"large", 0, World().server.rng.randbytes(2_000_000))
    request = MigrateKeys(World().client().session, "target", 1, 0, 1000, keys, started_ms=0)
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


def test_an_exchange_whose_keys_have_all_expired_ends_and_keeps_them_in_doubt() -> None:
    session = World().client().session
    keys = (MovingKey(b"brief", 5, b"value"),)
    started_ms = session.db.keyspace.now_ms - 5
    request = MigrateKeys(session, "target", 1, 0, 1000, keys, started_ms, is_repeat=True)
    exchange = Exchange(request, lambda: 0.0, is_cluster=False, pads_listpacks=False)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.setblocking(False)
        cached = TargetLink(ours, ("target", 1))
        cached.database = 0
        exchange.begin(cached)
        assert theirs.recv(1000) == b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n"
        theirs.sendall(b"+OK\r\n")
        exchange.advance()
    assert exchange.is_done
    assert (exchange.restored, exchange.unanswered) == ([], [b"brief"])


@pytest.mark.parametrize(("last_replies", "restored"), [([b"+OK\r\n"], [b"key"]), ([BUSY, GONE], [])])
def test_a_key_whose_copy_vanishes_before_the_comparison_is_sent_once_more(last_replies, restored) -> None:
    session = World().client().session
    keys = (MovingKey(b"key", 0, b"value"),)
    request = MigrateKeys(session, "target", 1, 0, 1000, keys, session.db.keyspace.now_ms, is_repeat=True)
    exchange = Exchange(request, lambda: 0.0, is_cluster=False, pads_listpacks=False)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.setblocking(False)
        exchange.begin(TargetLink(ours, ("target", 1)))
        for replies in (b"+OK\r\n" + BUSY, GONE, *last_replies):
            assert not exchange.is_done
            theirs.sendall(replies)
            exchange.advance()
    assert exchange.is_done
    assert exchange.restored == restored
    assert (exchange.error_text is None) == bool(restored)
