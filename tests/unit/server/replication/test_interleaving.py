"""What happens between the commands of a replication stream, on the primary and on the replica."""

from __future__ import annotations

from shoal.node.resp.parser import CommandParser
from shoal.node.resp.writer import encode_commands
from tests.unit.server.client import Client
from tests.unit.server.replication.pair import Pair, linked_pair

ADDRESS = "127.0.0.1:50002"


def encoded(lines: str) -> bytes:
    return encode_commands([line.encode().split() for line in lines.split(";")])


def sent(pair: Pair) -> list[bytes]:
    """Run a turn, and deliver what the primary has sent. Returns the names of those commands."""
    pair.turn()
    commands = CommandParser().feed(b"".join(pair.to_replica))
    pair.deliver()
    return [argv[0] for argv in commands if argv[0] not in (b"SELECT", b"PING")]


def test_client_unpause_is_not_propagated_with_the_writes_that_it_releases() -> None:
    pair = linked_pair()
    operator, writer = Client(pair.primary, ADDRESS), Client(pair.primary, ADDRESS)
    operator("CLIENT", "PAUSE", 9000, "WRITE")
    writer.send(encoded("SET k 1"))
    operator("CLIENT", "UNPAUSE")
    assert sent(pair) == [b"SET"]


def test_an_acknowledgment_is_not_propagated_with_the_writes_that_follow_wait() -> None:
    pair = linked_pair()
    writer = Client(pair.primary, ADDRESS)
    writer.send(encoded("SET k 1; WAIT 1 0; DEL k"))
    assert sent(pair) == [b"SET", b"REPLCONF"]  # GETACK
    assert sent(pair) == [b"DEL"]
    assert writer.received() == ["OK", 1, 1]


def test_a_replica_serves_a_blocked_reader_before_the_next_command() -> None:
    pair = linked_pair()
    writer, reader = Client(pair.primary, ADDRESS), Client(pair.replica, ADDRESS)
    writer("XADD", "s", "1-0", "f", "old")
    pair.catch_up()
    reader.send(encoded("XREAD BLOCK 0 STREAMS s $"))
    writer.send(encoded("XADD s 1-1 f first; XADD s 1-2 f second; DEL s"))
    pair.catch_up()
    assert reader.received() == [[["s", [["1-1", ["f", "first"]]]]]]


def test_a_transaction_may_have_the_options_of_a_newer_server() -> None:
    pair = linked_pair()
    commands = "XADD s IDMP producer 1 1-1 f v; SET k v IFEQ a NX; HSETEX h FIELDS 1 f v PXAT 1800000000000"
    pair.to_replica.append(encoded(f"SELECT 0; MULTI; {commands}; EXEC"))
    pair.deliver()
    reader = Client(pair.replica, ADDRESS)
    assert [reader("XLEN", "s"), reader("GET", "k"), reader("HGET", "h", "f")] == [1, "v", "v"]
