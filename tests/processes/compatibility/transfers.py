"""Transfers data between two servers, by replication and by append-only files."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from tests.differential.executor import RealServer
from tests.processes.compatibility.servers import PROGRAMS
from tests.processes.nodes import HOST, Node, running_node, wait_until

OPTIONS = ("--appendonly", "yes", "--appendfsync", "no", "--enable-debug-command", "yes")


@contextmanager
def two_nodes(directory: Path, first: str, second: str) -> Iterator[list[Node]]:
    with ExitStack() as stack:
        yield [
            stack.enter_context(running_node(directory / str(place), *OPTIONS, command=PROGRAMS[name]))
            for place, name in enumerate((first, second))
        ]


def run(node: Node, *lines: str) -> None:
    """Run commands on one connection; none may fail."""
    with closing(RealServer((HOST, node.port))) as connection:
        for line in lines:
            assert connection.run(*line.split()).kind != b"-", line


def catch_up(replica: Node, primary: Node) -> None:
    def has_everything() -> bool:
        here, there = replica.info("replication"), primary.info("replication")
        return (
            here["master_link_status"] == "up" and here["master_repl_offset"] == there["master_repl_offset"]
        )

    wait_until(has_everything, "the replica has caught up")


def follow(replica: Node, primary: Node) -> None:
    replica.ask("REPLICAOF", HOST, primary.port)
    catch_up(replica, primary)
    wait_for_rewrite(replica)


def wait_for_rewrite(node: Node) -> None:
    done = {"aof_rewrite_in_progress": "0", "aof_rewrite_scheduled": "0"}
    wait_until(lambda: done.items() <= node.info("persistence").items(), "the rewrite is done")


def wait_for_log(node: Node, text: str, times: int = 1) -> None:
    wait_until(lambda: node.log.count(text) >= times, f"the log has {text!r}")


def rewrite(node: Node, preamble: str) -> None:
    run(node, f"CONFIG SET aof-use-rdb-preamble {preamble}", "BGREWRITEAOF")
    wait_for_rewrite(node)


def restart_from_files(reader: Node, writer: Node) -> None:
    reader.end()
    shutil.rmtree(reader.directory / "appendonlydir")
    shutil.copytree(writer.directory / "appendonlydir", reader.directory / "appendonlydir")
    reader.start()
