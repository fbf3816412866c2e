"""What a command or a disconnect discards is freed at once, without the cyclic garbage collector."""

import shlex
import weakref

import pytest

from shoal.node.resp.writer import encode_command
from tests.unit.garbage import cyclic_garbage
from tests.unit.server.client import World

MANY = " ".join(f"{number} m{number}" for number in range(1000))
PENDING = "XADD k 1-1 f v; XGROUP CREATE k g 0; XREADGROUP GROUP g c STREAMS k >"
LIBRARY = """FUNCTION LOAD "#!lua name=l\nredis.register_function('f', function() return 1 end)"; FCALL f 0"""

DISCARDED = {
    "list": (f"RPUSH k {MANY}", "DEL k"),
    "set": (f"SADD k {MANY}; COPY k copy", "DEL k copy"),
    "hash": (f"HSET k {MANY}; HEXPIRE k 100 FIELDS 1 1", "DEL k"),
    "sorted set": (f"ZADD k {MANY}; ZRANK k m500", "DEL k"),
    "stream": (PENDING, "DEL k"),
    "consumer group": (PENDING, "XGROUP DESTROY k g"),
    "consumer": (PENDING, "XGROUP DELCONSUMER k g c"),
    "dataset": (f"MSET {MANY}; EXPIRE 1 100; SWAPDB 0 1", "FLUSHALL"),
    "scripts": ("""EVAL "return redis.call('PING')" 0; EVAL "for i=1,9 do end" 0""", "SCRIPT FLUSH"),
    "functions": (LIBRARY, "FUNCTION FLUSH"),
    "library": (LIBRARY, "FUNCTION DELETE l"),
    "user": ("ACL SETUSER u on ~k* +get", "ACL DELUSER u"),
}
CLIENT_STATES = [
    "PING",
    "WATCH k; MULTI; SET k v",
    "BLPOP k 10",
    "XREAD BLOCK 0 STREAMS k $",
    "WAIT 1 0",
    "SUBSCRIBE c; PSUBSCRIBE p*",
    "HELLO 3; CLIENT TRACKING ON; GET k",
    "HELLO 3; CLIENT TRACKING ON BCAST",
    "MONITOR",
    "REPLCONF capa eof; PSYNC ? -1",
    "SCRIPT DEBUG SYNC; EVAL 'return 1' 0",
]


def run(client, commands):
    for command in commands.split(";"):
        client.send(encode_command([word.encode() for word in shlex.split(command)]))
    assert not client.server.statistics.error_counts


@pytest.mark.slow
@pytest.mark.parametrize(("create", "discard"), DISCARDED.values(), ids=DISCARDED)
def test_what_a_command_discards_is_freed(create, discard):
    client = World().client()
    run(client, create)
    assert cyclic_garbage(lambda: run(client, discard)) == set()


@pytest.mark.slow
@pytest.mark.parametrize(
    "commands", [*CLIENT_STATES, b"*x\r\n", b'"unbalanced\r\n', b"UNKNOWN\r\nAUTH a b\r\n"]
)
def test_a_client_that_disconnects_is_freed(commands):
    world = World()
    clients = [world.client()]
    if isinstance(commands, bytes):
        clients[0].send(commands)
    else:
        run(clients[0], commands)

    def disconnect():
        world.server.disconnect(clients.pop().session)
        world.pass_time(20_000)
        world.server.take_effects()
        world.server.context.outgoing.clear()
        world.server.context.closing.clear()

    assert cyclic_garbage(disconnect) == set()


@pytest.mark.parametrize("kind", ["scripts", "functions"])
def test_a_flush_frees_the_lua_state(kind):
    """The garbage collector cannot see a cycle through Lua, so this test watches the interpreter itself."""
    client = World().client()
    create, flush = DISCARDED[kind]
    run(client, f"{create}; {flush}; {create}")  # the greenlet for scripts keeps its first arguments
    scripts = client.server.scripts
    interpreter = weakref.ref((scripts if kind == "scripts" else scripts.functions).interpreter.get())
    run(client, flush)
    run(client, create)
    assert interpreter() is None


@pytest.mark.parametrize("call", ["'UNKNOWN'", "'GET'", "'SUBSCRIBE', 'c'", "'INCRBY', 'k', 'x'"])
def test_the_errors_of_a_script_are_freed(call):
    """A script is one turn, and the incremental collector does not run within a turn."""
    client = World().client()
    script = encode_command([b"EVAL", f"redis.pcall({call})".encode(), b"0"])
    client.send(script)
    assert cyclic_garbage(lambda: client.send(script)) == set()
