"""RESTORE-KEYS stores all of its keys or none, and is propagated as RESTORE."""

from __future__ import annotations

import pytest

from shoal.node.dataset.structures.lfu import NEW
from shoal.node.persistence.dump_payload import dump
from shoal.node.persistence.restore_keys_payload import MovingKey, pack
from shoal.node.server.persistence.aof_state import AofMode
from tests.unit.server.client import NOW_MS, Client, World


@pytest.fixture
def client() -> Client:
    return World().client()


def restore(client: Client, *keys: MovingKey, replace: bool = False) -> object:
    return client(*pack(keys, replace=replace))


def test_keys_of_one_slot_are_stored_with_their_times_to_live(client: Client) -> None:
    sent = (MovingKey(b"{t}a", 0, b"1"), MovingKey(b"{t}b", 5000, b"2"))
    assert restore(client, *sent) == "OK"
    assert client("MGET", "{t}a", "{t}b") == ["1", "2"]
    assert client("PTTL", "{t}a") == -1 and client("PEXPIRETIME", "{t}b") == NOW_MS + 5000
    assert client("DBSIZE") == 2


def test_keys_of_different_slots_are_refused_as_a_whole(client: Client) -> None:
    assert "one hash slot" in str(restore(client, MovingKey(b"a", 0, b"1"), MovingKey(b"b", 0, b"2")))
    assert client("DBSIZE") == 0


def test_one_existing_key_fails_the_whole_command(client: Client) -> None:
    client("SET", "{t}b", "old")
    sent = (MovingKey(b"{t}a", 0, b"new"), MovingKey(b"{t}b", 0, b"new"))
    assert str(restore(client, *sent)).startswith("BUSYKEY")
    assert client("MGET", "{t}a", "{t}b") == [None, "old"]
    assert restore(client, *sent, replace=True) == "OK"
    assert client("MGET", "{t}a", "{t}b") == ["new", "new"] and client("DBSIZE") == 2


def test_a_key_that_has_expired_is_not_in_the_way(client: Client) -> None:
    client("SET", "{t}a", "old", "PX", "5")
    client.server.active_expiry.is_on = False
    client.server.begin_turn(NOW_MS + 10)
    assert restore(client, MovingKey(b"{t}a", 0, b"new")) == "OK"
    assert client("GET", "{t}a") == "new" and client("PTTL", "{t}a") == -1 and client("DBSIZE") == 1


def test_keys_arrive_with_a_new_access_counter_under_lfu(client: Client) -> None:
    client("CONFIG", "SET", "maxmemory-policy", "allkeys-lfu")
    restore(client, MovingKey(b"{t}a", 0, b"1"), MovingKey(b"{t}b", 0, b"2"))
    assert client("OBJECT", "FREQ", "{t}a") == client("OBJECT", "FREQ", "{t}b") == NEW


def test_it_is_propagated_as_plain_restore_commands(client: Client) -> None:
    server = client.server
    server.aof.record(AofMode.ON, recording=True)
    restore(client, MovingKey(b"{t}a", 0, b"1"), MovingKey(b"{t}b", 5000, b"2"))
    recorded = b"".join(server.aof.pending)
    assert recorded.count(b"\r\nRESTORE\r\n") == 2 and b"RESTORE-KEYS" not in recorded
    assert dump(b"2") in recorded and b"%d" % (NOW_MS + 5000) in recorded and b"ABSTTL" in recorded


def test_every_key_is_an_event(client: Client) -> None:
    client("CONFIG", "SET", "notify-keyspace-events", "KEA")
    other = Client(client.server, "127.0.0.1:50001")
    other("SUBSCRIBE", "__keyevent@0__:restore")
    restore(client, MovingKey(b"{t}a", 0, b"1"), MovingKey(b"{t}b", 0, b"2"))
    assert [message[2] for message in other.received()] == ["{t}a", "{t}b"]


def test_restoring_a_watched_key_fails_the_transaction(client: Client) -> None:
    other = Client(client.server, "127.0.0.1:50001")
    other("WATCH", "{t}a")
    restore(client, MovingKey(b"{t}a", 0, b"1"))
    other("MULTI")
    other("PING")
    assert other("EXEC") is None


def test_it_takes_the_permission_of_restore_and_of_every_key(client: Client) -> None:
    other = Client(client.server, "127.0.0.1:50001")
    client("ACL", "SETUSER", "ann", "on", "nopass", "~{t}a*", "+@all", "-restore", "+restore-keys")
    other("AUTH", "ann", "")
    assert "no permissions to run" in str(restore(other, MovingKey(b"{t}a", 0, b"1")))
    client("ACL", "SETUSER", "ann", "+restore", "-restore-keys")
    sent = (MovingKey(b"{t}a1", 0, b"1"), MovingKey(b"{t}b", 0, b"1"))
    assert "access a key" in str(restore(other, *sent))
    assert client("DBSIZE") == 0
    assert restore(other, sent[0]) == "OK"
    assert (
        client("ACL", "LIST")[0] == "user ann on nopass sanitize-payload ~{t}a* resetchannels +@all +restore"
    )
    assert "restore-keys" not in client("ACL", "CAT", "dangerous")
