"""A plain port of real processes answers as a standalone Redis does, in database 0 and in a whole one.

`plain_mode.py` runs the other tests of this folder in a whole database.
"""

from __future__ import annotations

import re
import socket
import struct
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from random import Random

import pytest

from shoal.cluster.slots import key_slot
from shoal.node.resp.writer import encode_command
from shoal.node.runtime.network.delivery import has_unacknowledged_output
from tests.differential import plain_mode
from tests.differential.executor import RealServer, real_redis
from tests.differential.families.all_types import FAMILIES
from tests.differential.grammar import KEYS, Command, Part, concat, pick, read_commands, several
from tests.differential.twin import BATCH_BYTES, Theirs, compare_replies, encoded
from tests.differential.typed_replies import parse_all
from tests.processes.nodes import wait_until
from tests.processes.plain_cluster import plain_cluster
from tests.support.peers import REDIS88_SERVER, needs
from tests.support.ports import HOST

pytestmark = [
    pytest.mark.processes,
    needs(REDIS88_SERVER),
    plain_mode.differs("these run in any case"),
]

Address = str | tuple[str, int]
SPLIT = {b"MGET", b"MSET", b"DEL", b"UNLINK", b"EXISTS", b"TOUCH"}
LEAVE_THE_DATABASE = {b"SELECT", b"SWAPDB", b"MOVE", b"FLUSHALL"}
FOR_ALL_SHARDS = {b"KEYS", b"DBSIZE", b"FLUSHDB", b"RANDOMKEY"}
ACROSS_SLOTS: list[Part] = [
    concat(pick("MGET", "DEL", "UNLINK", "EXISTS", "TOUCH"), several(KEYS, 6)),
    concat("MSET", several(concat(KEYS, pick("1", "", "text")), 5)),
    concat("MSET", several(KEYS, 5)),
    concat("KEYS", pick("*", "?", "x")),
    concat("DBSIZE"),
]


@pytest.fixture(scope="module")
def addresses(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Address, Address]]:
    """Ours and Redis's."""
    options = ("--cluster-plain-split-transactions", "yes")
    with (
        plain_cluster(tmp_path_factory.mktemp("plain"), *options) as cluster,
        real_redis(REDIS88_SERVER, "--enable-debug-command", "yes") as real,
    ):
        yield (HOST, cluster.port), real.socket.getpeername()


@pytest.fixture(params=[0, 1], ids=["spread", "whole"])
def database(request: pytest.FixtureRequest) -> int:
    return int(request.param)


def converse(address: Address, database: int, data: bytes) -> bytes:
    """Send all, end the input, and return all replies."""
    with closing(RealServer(address)) as server, ThreadPoolExecutor(1) as sender:
        server.run("FLUSHALL")
        server.run("SELECT", database)
        sender.submit(server.socket.sendall, data + b"QUIT\r\n")
        parts = []
        with suppress(ConnectionResetError):
            while part := server.socket.recv(1 << 20):
                parts.append(part)
        with suppress(OSError):
            server.socket.shutdown(socket.SHUT_RDWR)
    return b"".join(parts)


def test_a_client_counts_its_bytes_and_commands(addresses, database: int) -> None:
    traffic = encoded([(b"SET", b"k", b"v"), (b"GET", b"k"), (b"MGET", b"k", b"j"), (b"PING",)] * 3)
    growths = []
    for address in addresses:
        with closing(RealServer(address)) as server:
            server.run("SELECT", database)
            server.run("DEL", "j")
            infos = [server.run("CLIENT", "INFO").value]
            Theirs(server).ask(traffic)
            infos.append(server.run("CLIENT", "INFO").value)
        before, after = (re.findall(rb"tot-(?:net-in|net-out|cmds)=(\d+)", info) for info in infos)
        received, sent, commands = (int(new) - int(old) for old, new in zip(before, after, strict=True))
        growths.append((received, sent - len(infos[0]), commands))
    assert growths[0] == growths[1]


# --- generated commands --------------------------------------------------------------------------------


def supported(commands: Sequence[Command], database: int, real: RealServer) -> Iterator[Command]:
    """Leaves out what the manual says is refused. Redis says which arguments are keys."""
    is_queuing = False
    for command in commands:
        name, words = command[0].upper(), {word.upper() for word in command[1:]}
        if name in LEAVE_THE_DATABASE or (name == b"COPY" and b"DB" in words):
            continue
        if database == 0:
            keys = real.run("COMMAND", "GETKEYS", *command).value
            if isinstance(keys, list):
                is_refused = len(set(map(key_slot, keys))) > 1 and name not in SPLIT
            else:  # it has no keys, or is malformed
                is_refused = len(command) > 2 and name not in SPLIT
            has_patterns = name.startswith(b"SORT") and not words.isdisjoint((b"BY", b"GET"))
            if is_refused or has_patterns or name in (b"WATCH", b"SCAN"):
                continue
            if is_queuing and name in FOR_ALL_SHARDS:
                continue
        if name in (b"MULTI", b"EXEC", b"DISCARD"):
            is_queuing = name == b"MULTI"
        yield command


@pytest.mark.parametrize("seed", range(20))
def test_generated_commands_give_the_same_replies_and_data(addresses, database: int, seed: int) -> None:
    ours, real = (RealServer(address) for address in addresses)
    with closing(ours), closing(real):
        generated = read_commands([*FAMILIES, *ACROSS_SLOTS], Random(seed).randbytes(2 * BATCH_BYTES))
        commands = [*supported(generated, database, real), (b"DISCARD",)]
        assert len(commands) > len(generated) // 2
        for server in (ours, real):
            Theirs(server).ask(b"FLUSHALL\r\nSELECT %d\r\nHELLO %d\r\n" % (database, 2 + seed % 2))
        compare_replies(0, commands, *(parse_all(Theirs(s).ask(encoded(commands))) for s in (ours, real)))

        Theirs(ours).ask(b"HELLO 2\r\n")
        digest = real.run("DEBUG", "DIGEST")
        real.run("FLUSHALL")
        for key in scanned(ours):
            expiry = max(ours.run("PEXPIRETIME", key).value, 0)
            real.run("RESTORE", key, expiry, ours.run("DUMP", key).value, "ABSTTL")
        assert real.run("DEBUG", "DIGEST") == digest


def scanned(server: RealServer, *options: str | int) -> list[bytes]:
    cursor, found = b"0", []
    while True:
        cursor, keys = server.run("SCAN", cursor, *options).value
        found += keys
        if cursor == b"0":
            return sorted(found)


@pytest.mark.parametrize("options", [(), ("COUNT", 1000), ("MATCH", "*1?", "COUNT", 50), ("TYPE", "list")])
def test_a_full_scan_finds_the_same_keys(addresses, database: int, options: tuple[str | int, ...]) -> None:
    filling = b"".join(b"%b key%d v\r\n" % (b"SET" if at % 5 else b"RPUSH", at) for at in range(500))
    found = []
    for address in addresses:
        converse(address, database, filling)
        with closing(RealServer(address)) as server:
            server.run("SELECT", database)
            found.append(scanned(server, *options))
    assert found[0] == found[1] != []


# --- the protocol --------------------------------------------------------------------------------------


def lines(text: str) -> bytes:
    return b"".join(encode_command(line.encode().split()) for line in text.split(";"))


WRITES = lines("SET a 1; INCR b; RPUSH c x; MGET a b")
LARGE = Random(1).randbytes(3_000_000)
CONVERSATIONS = {
    "inline commands": b"SET a 1\r\nset b \"x\\ty\"\n\r\n\nMGET  a b 'c d'\r\nPING\r\nINCR a\r\nNOSUCH a\r\n",
    "empty commands": WRITES + b"*0\r\n*-1\r\n" + WRITES,
    "replies switched off": lines("GET a; CLIENT REPLY OFF") + WRITES + lines("NOSUCH; GET; DBSIZE; MULTI")
    + lines("INCR a; EXEC; BLPOP c 0; CLIENT REPLY ON; MGET a b"),
    "replies skipped": b"".join(
        lines(f"CLIENT REPLY SKIP; {line}; INCR a")
        for line in ("INCR b", "MSET a 5 b 6", "GET", "NOSUCH", "PING", "MULTI; EXEC", "CLIENT REPLY SKIP")
    ),
    "a change of the protocol": WRITES
    + lines("HSET h f v; HGETALL h; CLIENT REPLY SKIP; HELLO 3; HGETALL h; MGET a none; BLPOP none 0.01")
    + lines("WATCH a; SET a 2; MULTI; EXEC; RANDOMKEY x; RESET; GET none"),
    "errors of a transaction": lines("EXEC; DISCARD; MULTI; MULTI; WATCH a; SET a x; INCR a; INCR b; EXEC")
    + lines("MULTI; SET a y; GET; EXEC; GET a; MULTI; SAVE; EXEC; MULTI; EXEC"),
    "errors of split commands": lines("MSET a 1 b; MSET; MGET; MULTI; MGET; SET c 1; EXEC; MGET a b c"),
    "commands for all shards": lines("RANDOMKEY; SET a 1; RANDOMKEY; DBSIZE; KEYS *; FLUSHDB now; DBSIZE x")
    + lines("SCAN x; SCAN 0 COUNT 0; SCAN 0 MATCH; SCAN; FLUSHDB ASYNC; DBSIZE; SCRIPT EXISTS; SELECT 16"),
    "waiting": WRITES + lines("WAIT 0 0; WAIT x 0; WAIT 1 -1; WAIT 1 1; WAITAOF 1 0 0; WAITAOF 0 0 0"),
    "a bad count": WRITES + b"*x\r\n" + WRITES,
    "a bad length": WRITES + b"*2\r\n$3\r\nGET\r\n$-1\r\n",
    "a length that is too large": WRITES + b"*2\r\n$3\r\nGET\r\n$2000000000\r\n",
    "no bulk": WRITES + b"*2\r\n$3\r\nGET\r\n:1\r\n",
    "unbalanced quotes": WRITES + b'SET a "1\r\n',
    "large values": encoded([(b"SET", key, LARGE) for key in (b"a", b"b", b"c")])
    + lines("GET a; STRLEN b; MGET c a b; MULTI; GET a; GET b; EXEC")
    + encoded([(b"MSET", b"a", LARGE[1:], b"b", LARGE[2:]), (b"ECHO", LARGE), (b"GET", b"b")]),
    "many keys": encoded([(b"MSET", *[b"%d" % (at // 2) for at in range(10_000)])])
    + encoded([(name, *[b"%d" % at for at in range(6000, 0, -1)]) for name in (b"MGET", b"DEL")]),
    "a long pipeline": b"".join(
        lines(f"INCR {at % 100}; MGET {at % 7} {at % 11}; PING" if at % 50 == 0 else f"INCR {at % 100}")
        for at in range(30_000)
    ),
    "many large replies": encoded([(b"SET", b"a", LARGE[:100_000])]) + lines("GET a; INCR b") * 400,
}  # fmt: skip


@pytest.mark.parametrize("name", CONVERSATIONS)
def test_a_conversation_has_the_same_bytes(addresses, database: int, name: str) -> None:
    ours, real = (converse(address, database, CONVERSATIONS[name]).split(b"\r\n") for address in addresses)
    assert len(real) > 1
    assert [(at, *both) for at, both in enumerate(zip(ours, real, strict=False)) if len(set(both)) > 1][
        :3
    ] == []
    assert len(ours) == len(real)


# --- clients that close --------------------------------------------------------------------------------

REDIS_READ_BYTES = 16 * 1024
"""Redis is sure to run only this much for a client that has gone."""


def pipeline_of(rng: Random, count: int) -> bytes:
    """Return writes whose result shows their order, between commands that make the proxy pause."""
    parts = []
    for number in range(count):
        key, other = rng.sample("abcdef", 2)
        write = f"RPUSH {key} {number}"
        rare = [
            f"MULTI; {write}; LMOVE {key} {other} LEFT RIGHT; EXEC",
            f"MULTI; {write}; DISCARD",
            f"MULTI; {write}; GET; EXEC",
            f"WATCH {key}; MULTI; {write}; EXEC",
            f"WATCH {key}; {write}; MULTI; DEL {key}; EXEC",
            f"{write}; BLMOVE {key} {other} LEFT RIGHT 0",
            f"LRANGE {key} 0 9; PING; DBSIZE",
        ]
        parts.append(lines(rng.choice(rare) if rng.random() < 0.05 else write))
    return b"".join(parts)


def data_after(address: Address, data: bytes, ending: str) -> list[object]:
    """Send to database 1, end the connection once all has arrived, and return the lists that result."""
    with closing(RealServer(address)) as observer, closing(RealServer(address)) as sender:
        observer.run("SELECT", 1)
        observer.run("FLUSHDB")
        sender.run("SELECT", 1)
        client_id = sender.run("CLIENT", "ID").value
        sender.socket.sendall(data)
        if ending == "half-close":
            sender.socket.shutdown(socket.SHUT_WR)
            while sender.socket.recv(1 << 20):
                pass
        elif ending == "reset":
            sender.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        if ending == "reset" or len(data) > REDIS_READ_BYTES:
            wait_until(lambda: not has_unacknowledged_output(sender.socket), "all input has arrived")
        sender.socket.close()
        wait_until(lambda: not observer.run("CLIENT", "LIST", "ID", client_id).value, "the client has ended")
        return [observer.run("LRANGE", key, 0, -1).value for key in "abcdef"]


@pytest.mark.parametrize("ending", ["close", "half-close", "reset"])
@pytest.mark.parametrize(("seed", "count"), [*((seed, 250) for seed in range(8)), (8, 8000)])
def test_a_client_that_closes_at_any_byte_leaves_the_same_data(addresses, seed, count, ending) -> None:
    rng = Random(seed)
    whole = pipeline_of(rng, count)
    data = whole[: rng.randint(len(whole) // 4, len(whole))]
    ours, real = addresses
    expected = data_after(real, data, ending if len(data) <= REDIS_READ_BYTES else "half-close")
    assert any(expected)
    assert data_after(ours, data, ending) == expected
