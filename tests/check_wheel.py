"""Checks an installed Shoal: it is compiled, and each dependency does its real work.

cibuildwheel and `python -m tests.installed` run this program. It imports only what Shoal itself requires,
because another package could bring along a dependency that Shoal forgot to declare.
"""

from __future__ import annotations

import argparse
import json
import os
import select
import socket
import struct
import subprocess
import sys
import sysconfig
import time
import traceback
from collections.abc import Callable
from contextlib import chdir, closing
from http.client import HTTPConnection
from importlib import metadata
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any
from urllib.parse import urlsplit

import hiredis

import shoal
from shoal.node.modules.search.schema.definition import LANGUAGES
from shoal.node.modules.search.stemmers import stemmer_for
from shoal.node.modules.vector_graph import MIN_ROWS
from shoal.node.scripting.interpreter import NO_BRIDGE

PATIENCE = 120
TOOL = Path(sysconfig.get_path("scripts"), "shoal")

Check = Callable[[shoal.Server], None]
CHECKS: dict[Check, tuple[str, ...]] = {}
"""With the packages that each one uses. A test compares these with the declared ones."""
CHECKS_OF_EXTRAS: dict[Check, tuple[str, ...]] = {}


def uses(*packages: str, is_extra: bool = False) -> Callable[[Check], Check]:
    def register(check: Check) -> Check:
        (CHECKS_OF_EXTRAS if is_extra else CHECKS)[check] = packages
        return check

    return register


def send(node: shoal.Server | shoal.Node, *commands: tuple[object, ...]) -> socket.socket:
    link = socket.create_connection((node.host, node.port), PATIENCE)
    link.sendall(b"".join(map(hiredis.pack_command, commands)))
    return link


def replies(link: socket.socket, count: int) -> list[Any]:
    reader, found = hiredis.Reader(), []
    with link:
        while len(found) < count:
            if (reply := reader.gets()) is not False:
                found.append(reply)
            elif data := link.recv(1 << 16):
                reader.feed(data)
            else:
                raise ConnectionError("the node has closed the connection")
    return found


def ask(node: shoal.Server | shoal.Node, words: str, *arguments: object) -> Any:
    """Errors are returned."""
    return replies(send(node, (*words.split(), *arguments)), 1)[0]


def write_all(server: shoal.Server, commands: list[tuple[object, ...]]) -> None:
    expect(set(replies(send(server, *commands), len(commands))), {1})


def info(server: shoal.Server, field: str) -> str:
    return ask(server, "INFO").decode().partition(f"\n{field}:")[2].splitlines()[0]


def is_installed(package: str) -> bool:
    """Whether pip has installed this package. Some have no wheel for every system and Python."""
    return any(metadata.distributions(name=package))


def expect(found: object, wanted: object) -> None:
    assert found == wanted, f"{found!r} instead of {wanted!r}"


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def run(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def fetch(url: str) -> bytes:
    parts = urlsplit(url)
    with closing(HTTPConnection(parts.netloc, timeout=PATIENCE)) as connection:
        connection.request("GET", parts.path)
        response = connection.getresponse()
        expect(response.status, 200)
        return response.read()


def expect_match(server: shoal.Server, definition: str, value: str, *query: object) -> None:
    """Index one hash with the field `f`, and find it."""
    expect(ask(server, f"FT.CREATE one PREFIX 1 one: {definition}"), b"OK")
    ask(server, "HSET one:1 f", value)
    expect(ask(server, "FT.SEARCH one", *query, "NOCONTENT", "DIALECT", 2), [1, b"one:1"])
    ask(server, "FT.DROPINDEX one DD")


# --- without extras --------------------------------------------------------------------------------


@uses("lupa")
def scripts(server: shoal.Server) -> None:
    expect(ask(server, "EVAL", "return cjson.encode({redis.call('INCRBY', KEYS[1], 2)})", 1, "n"), b"[2]")
    assert NO_BRIDGE.decode() not in server.nodes[0].log()


@uses("greenlet")
def a_busy_script(server: shoal.Server) -> None:
    ask(server, "CONFIG SET busy-reply-threshold 10")
    link = send(server, ("EVAL", "while true do redis.call('GET', 'n') end", 0))
    wait_until(lambda: str(ask(server, "GET n")).startswith("BUSY"))
    expect(ask(server, "SCRIPT KILL"), b"OK")
    assert "killed" in str(replies(link, 1))
    ask(server, "CONFIG SET busy-reply-threshold 5000")


@uses("usearch", "numpy", "sortedcontainers")
def vectors_with_graphs(server: shoal.Server) -> None:
    rng, size = Random(1), 2 * MIN_ROWS
    vectors = {b"v:%d" % n: struct.pack("<8f", *(rng.gauss() for _ in range(8))) for n in range(size)}
    field = "VECTOR HNSW 8 TYPE FLOAT32 DIM 8 DISTANCE_METRIC L2 EF_RUNTIME 25"
    expect(ask(server, f"FT.CREATE vectors PREFIX 1 v: SCHEMA f {field}"), b"OK")

    def value_of(command: str, name: bytes) -> int:
        reply = ask(server, command)
        return int(reply[reply.index(name) + 1])

    def expect_vectors_to_find_themselves() -> None:
        if is_installed("usearch"):
            wait_until(lambda: value_of("VINFO set", b"max-level") > 0)
        wait_until(lambda: value_of("FT.INFO vectors", b"num_docs") == len(vectors))
        expect(ask(server, "VRANGE set - +"), sorted(vectors))
        for name in rng.sample(list(vectors), 20):
            expect(ask(server, "VSIM set FP32", vectors[name], "COUNT", 1), [name])
            query = ("*=>[KNN 1 @f $v]", "NOCONTENT", "DIALECT", 2, "PARAMS", 2, "v", vectors[name])
            expect(ask(server, "FT.SEARCH vectors", *query), [1, name])

    write_all(server, [("VADD", "set", "FP32", vector, name) for name, vector in vectors.items()])
    write_all(server, [("HSET", name, "f", vector) for name, vector in vectors.items()])
    expect_vectors_to_find_themselves()
    for name in rng.sample(list(vectors), size // 10):
        write_all(server, [("VREM", "set", name), ("DEL", name)])
        del vectors[name]
    expect_vectors_to_find_themselves()
    expect(ask(server, "SAVE"), b"OK")
    server.restart()
    expect_vectors_to_find_themselves()


@uses("anycrc")
def a_payload_of_redis(server: shoal.Server) -> None:
    payload = b"\x00\xc0\n\t\x00\xbem\x06\x89Z(\x00\n"
    expect(ask(server, "RESTORE number 0", payload), b"OK")
    assert "checksum" in str(ask(server, "RESTORE damaged 0", payload[:-1] + b"?"))


@uses()
def a_small_snapshot_of_a_sparse_filter(server: shoal.Server) -> None:
    expect(ask(server, "BF.RESERVE seen 0.001 5000000"), b"OK")  # about 10 MB
    ask(server, "BF.MADD seen", *range(100))
    expect(ask(server, "SAVE"), b"OK")
    size = Path(ask(server, "CONFIG GET dir")[1].decode(), "dump.rdb").stat().st_size
    server.restart()
    expect(ask(server, "BF.MEXISTS seen", *range(101)), [1] * 100 + [0])
    assert size < 500_000, f"the snapshot has {size:,} bytes"


@uses("xxhash")
def digests(server: shoal.Server) -> None:
    ask(server, "SET empty", "")
    expect(ask(server, "DIGEST empty"), b"2d06800538d394c2")


@uses("msgspec")
def documents(server: shoal.Server) -> None:
    text = '{"a":[1,-2.5,null,"é"],"b":{"c":true}}'.encode()
    expect(ask(server, "JSON.SET document $", text), b"OK")
    expect(ask(server, "JSON.GET document"), text)
    assert isinstance(ask(server, "JSON.SET document $ [1,"), hiredis.ReplyError)


@uses("google-re2")
def regular_expressions(server: shoal.Server) -> None:
    ask(server, 'JSON.SET words $ ["cod","shoal"]')
    ask(server, "ARSET array 0 cod shoal")
    found = [ask(server, "JSON.GET words", '$[?(@ =~ "^s.*l")]'), ask(server, "ARGREP array - + RE ^s.*l")]
    if is_installed("google-re2"):
        expect(found, [b'["shoal"]', [1]])
    else:
        assert all("google-re2" in str(error) for error in found)


@uses("PyStemmer", "snowballstemmer")
def stems(server: shoal.Server) -> None:
    expect_match(server, "SCHEMA f TEXT", "swimming", "swims")
    # Without its stemmer, a language would just find less.
    expect([name for name in LANGUAGES if not stemmer_for(name.decode())], [b"chinese"])


@uses("doublemetaphone")
def sounds(server: shoal.Server) -> None:
    expect_match(server, "SCHEMA f TEXT PHONETIC dm:en", "John", "jon")


@uses("psutil")
def memory_figures(server: shoal.Server) -> None:
    assert 10 << 20 < int(info(server, "used_memory_rss")) < int(info(server, "total_system_memory"))


@uses("h11")
def the_dashboard(server: shoal.Server) -> None:
    command = [TOOL, "dashboard", f"{server.host}:{server.port}", "--port", "0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as dashboard:
        try:
            (url,) = (word for word in dashboard.stdout.readline().split() if word.startswith("http:"))
            assert b"<title>" in fetch(url)
        finally:
            dashboard.terminate()


@uses("rich")
def the_view_of_top(server: shoal.Server) -> None:
    address = f"{server.host}:{server.port}"
    assert address in run(TOOL, "top", address)


@uses("prompt-toolkit")
def hints_at_the_prompt(server: shoal.Server) -> None:
    keyboard, terminal = os.openpty()
    command = [TOOL, "cli", "-p", str(server.port)]
    variables = {**os.environ, "TERM": "xterm", "REDISCLI_HISTFILE": os.devnull}
    with subprocess.Popen(command, stdin=terminal, stdout=terminal, env=variables) as shell:
        try:
            os.write(keyboard, b"getrange ")
            shown = b""
            while b"key start end" not in shown:
                assert select.select([keyboard], [], [], PATIENCE)[0], shown
                shown += os.read(keyboard, 1 << 16)
        finally:
            shell.kill()
            os.close(keyboard)
            os.close(terminal)


@uses("shtab")
def completion(_: shoal.Server) -> None:
    for shell in ("bash", "fish", "zsh"):
        assert "reshard" in run(TOOL, "completion", shell)


@uses("trustme", "cryptography", "setproctitle")
def a_local_server_with_tls_and_a_title(_: shoal.Server) -> None:
    title = ("--proc-title-template", "a-fine-title")
    try:
        run(TOOL, "up", "--standalone", "--tls", "--detach", "--port", "0", "--dir", "local", "--", *title)
        (node,) = json.loads(run(TOOL, "status", "--dir", "local", "--json"))["nodes"]
        files = ("--cacert=local/tls/ca.crt", "--cert=local/tls/client.crt", "--key=local/tls/client.key")
        expect(run(TOOL, "cli", "--tls", *files, "-p", node["address"].split(":")[1], "PING"), "PONG\n")
        if sys.platform == "linux":  # a container may lack ps
            assert title[1] == Path(f"/proc/{node['pid']}/cmdline").read_text().strip("\0 ")
        else:
            assert run("ps", "-o", "command=", "-p", str(node["pid"])).startswith(title[1])
    finally:
        run(TOOL, "down", "--dir", "local")


@uses("trio", "hiredis")
def a_reshard_and_a_failover(_: shoal.Server) -> None:
    with shoal.Cluster(replicas=1) as cluster:
        source = cluster.primary_of("key")
        target = next(node for node in cluster.primaries if node != source)
        expect(ask(source, "SET key a"), b"OK")
        cluster.reshard(to=target, keys=["key"])
        expect(replies(send(target, ("APPEND", "key", "b"), ("WAIT", 1, 0)), 2), [2, 1])
        cluster.kill(target)
        cluster.wait_ok()
        expect(ask(cluster.primary_of("key"), "GET key"), b"ab")


# --- with extras -----------------------------------------------------------------------------------


@uses("shapely", "spherely", is_extra=True)
def shapes(server: shoal.Server) -> None:
    square = "POLYGON((0 0, 0 4, 4 4, 4 0, 0 0))"
    for system in ("FLAT", "SPHERICAL") if sys.version_info < (3, 15) else ("FLAT",):
        for relation, point in (("CONTAINS", "1 2"), ("INTERSECTS", "0 2"), ("DISJOINT", "9 9")):
            query = (f"@f:[{relation} $p]", "PARAMS", 2, "p", f"POINT({point})")
            expect_match(server, f"SCHEMA f GEOSHAPE {system}", square, *query)


@uses("rjieba", is_extra=True)
def chinese(server: shoal.Server) -> None:
    expect_match(server, "LANGUAGE chinese SCHEMA f TEXT", "我们喜欢游泳", "游泳")


TESTS_OF_A_USER = """
import asyncio

def test_server(shoal_server, shoal_redis):
    shoal_redis.set("key", "value", ex=3600)
    shoal_server.advance(3601)
    assert shoal_redis.get("key") is None

def test_cluster(shoal_cluster, shoal_redis_cluster):
    shoal_redis_cluster.set("key", "value")
    shoal_cluster.failover(shoal_cluster.primary_of("key"))
    assert shoal_redis_cluster.get("key") == asyncio.run(read(shoal_cluster)) == b"value"

def test_single_shard(shoal_single_shard, shoal_redis_sentinel):
    shoal_redis_sentinel.set("key", "value")
    shoal_single_shard.failover(shoal_single_shard.primary)
    assert shoal_redis_sentinel.get("key") == asyncio.run(read(shoal_single_shard)) == b"value"

async def read(nodes):
    async with nodes.async_client() as client:
        return await client.get("key")
"""


@uses("pytest", "redis", is_extra=True)
def the_pytest_plugin(_: shoal.Server) -> None:
    Path("test_user.py").write_text(TESTS_OF_A_USER)
    run(sys.executable, "-m", "pytest", "test_user.py")


def passes(check: Check, server: shoal.Server) -> bool:
    try:
        check(server)
    except Exception:
        traceback.print_exc()
        print(server.report(), file=sys.stderr)
        server.restart()
        return False
    finally:
        server.reset()
    return True


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pure", action="store_true", help="expect no compiled modules")
    parser.add_argument("--extras", action="store_true", help="check the extras instead")
    options, failures = parser.parse_args(), 0
    print(*sorted(f"{each.name}=={each.version}" for each in metadata.distributions()), flush=True)
    with TemporaryDirectory() as folder, chdir(folder), shoal.Server() as server:
        os.environ["XDG_STATE_HOME"] = folder  # `shoal up` lists its servers there
        expect(info(server, "shoal_implementation"), "python" if options.pure else "compiled")
        for check in CHECKS_OF_EXTRAS if options.extras else CHECKS:
            is_ok = passes(check, server)
            failures += not is_ok
            print(f"{check.__name__}: {'ok' if is_ok else 'FAILED'}", flush=True)
    return failures


if __name__ == "__main__":
    sys.exit(main())
