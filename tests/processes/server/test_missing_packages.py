"""A package that is missing affects only the commands that need it."""

from __future__ import annotations

import struct
import sys
from importlib import metadata
from importlib.util import find_spec
from pathlib import Path
from random import Random

import hiredis
import pytest

from shoal.node.modules.vector_graph import MIN_ROWS
from shoal.node.runtime.process.fallbacks import FALLBACKS
from shoal.node.runtime.process.installation import IMPORTED_LATE
from tests.processes.nodes import Node, connect, running_node, wait_for_replica, wait_until
from tests.support.optional import import_or_skip
from tests.support.ports import HOST

pytestmark = pytest.mark.processes

HNSW = "VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"
DEBUG = ("--enable-debug-command", "yes")
NEEDS = {
    "SET string a": set(),
    "BF.ADD bloom a": set(),
    "TDIGEST.CREATE digest": set(),
    "TS.ADD series 1 1": {"msgspec"},
    'JSON.SET json $ ["shoal"]': {"msgspec"},
    'JSON.GET json $[?(@=~"^s")]': {"msgspec", "re2"},
    "ARSET array 0 1 2": set(),
    "AROP array 0 1 SUM": {"numpy"},
    "ARGREP array - + RE 1": {"re2"},
    "EVAL return(1) 0": {"lupa"},
    "VADD vectors VALUES 2 1 0 a": {"numpy", "msgspec"},
    "FT.CREATE text SCHEMA t TEXT NOSTEM PHONETIC dm:en": {"numpy", "msgspec"},
    f"FT.CREATE graph SCHEMA v {HNSW}": {"numpy", "msgspec"},
    "FT._LIST": {"numpy", "msgspec"},
    "FT._DEFINITIONS": set(),
    "CONFIG SET proc-title-template {title}": set(),
    "INFO EVERYTHING": set(),
    "MEMORY STATS": set(),
    "COMMAND DOCS": set(),
    "SAVE": set(),
}
"""Commands, with the packages without which they may be refused."""
NOT_BINARY = {"h11", "snowballstemmer", "tqdm", "typing_extensions"}


def without(*packages: str) -> tuple[str, ...]:
    block = f"import sys; sys.modules.update(dict.fromkeys({packages!r}))"
    return sys.executable, "-P", "-c", f"{block}; from shoal.node.runtime.main import main; main()"


@pytest.mark.parametrize("package", sorted(set(IMPORTED_LATE) - NOT_BINARY))
def test_only_the_commands_that_need_a_package_are_refused(tmp_path: Path, package: str) -> None:
    if not find_spec(package) or (package == "psutil" and sys.platform != "linux"):
        pytest.skip("it is missing in every test, or a node needs it from its start")
    with running_node(tmp_path, command=without(package)) as node:
        for line, needed in NEEDS.items():
            try:
                node.ask(*line.split())
            except hiredis.ReplyError as error:
                assert package in needed and package in str(error), line
        keys = node.ask("DBSIZE")
        node.stop()
        node.start()
        assert node.ask("DBSIZE") == keys
        assert "Traceback" not in node.log


def test_the_fallbacks_find_the_same_and_the_log_names_the_extras_once(tmp_path: Path) -> None:
    import_or_skip("snowballstemmer")
    with running_node(tmp_path, command=without(*(each.package for each in FALLBACKS))) as node:
        node.ask("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "PHONETIC", "dm:en")
        node.ask("HSET", "a", "t", "john was swimming")
        assert node.ask("FT.SEARCH", "i", "jon swims", "NOCONTENT") == [1, "a"]
        assert node.info("search")["search_stemmer_version"] == metadata.version("snowballstemmer")
        assert node.log.count("shoal[hnsw,stemming,phonetic]") == 1


@pytest.mark.parametrize("lacking", ["source", "copy"])
def test_vectors_travel_between_nodes_with_and_without_graphs(tmp_path: Path, lacking: str) -> None:
    pytest.importorskip("usearch", reason="it has no wheel for the newest Pythons")
    rng = Random(1)
    vectors = [struct.pack("<2f", rng.gauss(), rng.gauss()) for _ in range(MIN_ROWS + 200)]

    def start(name: str):
        command = without("usearch") if name == lacking else without()
        return running_node(tmp_path / name, "--repl-diskless-sync-delay", "0", *DEBUG, command=command)

    with start("source") as source, start("copy") as copy:
        source.ask(*f"FT.CREATE i SCHEMA v {HNSW}".split())
        add_vectors(source, vectors, range(MIN_ROWS + 100))
        copy.ask("REPLICAOF", HOST, source.port)
        wait_for_replica(source.port)
        add_vectors(source, vectors, range(MIN_ROWS + 100, len(vectors)))
        wait_until(lambda: copy.ask("DEBUG", "DIGEST") == source.ask("DEBUG", "DIGEST"), "all has arrived")
        copy.ask("REPLICAOF", "NO", "ONE")
        copy.ask("DEL", "set")
        source.ask("MIGRATE", HOST, copy.port, "set", 0, 60_000, "COPY")  # a DUMP payload
        assert copy.ask("DEBUG", "DIGEST") == source.ask("DEBUG", "DIGEST")
        wait_until(lambda: copy.ask("FT.SEARCH", "i", "*", "LIMIT", 0, 0) == [len(vectors)], "all is indexed")
        for number in (0, MIN_ROWS, len(vectors) - 1):
            knn = ("*=>[KNN 1 @v $v EF_RUNTIME 100]", "NOCONTENT", "PARAMS", 2, "v", vectors[number])
            assert copy.ask("FT.SEARCH", "i", *knn, "DIALECT", 2) == [1, str(number)]
            assert str(number) in copy.ask("VSIM", "set", "FP32", vectors[number], "COUNT", 3)


def add_vectors(node: Node, vectors: list[bytes], numbers: range) -> None:
    commands = [("VADD", "set", "FP32", vectors[number], number, "NOQUANT") for number in numbers]
    commands += [("HSET", number, "v", vectors[number]) for number in numbers]
    expected = b":1\r\n" * len(commands)
    with connect(node.port) as link, link.makefile("rb") as replies:
        link.sendall(b"".join(map(hiredis.pack_command, commands)))
        assert replies.read(len(expected)) == expected
