"""`python -m tests.bench.cluster_copy`: copy and compare between two clusters, beside `shoal cli --pipe`.

The source is three shards of Redis 8.8, which deny what managed services deny. The target is four of Shoal.
"""

from __future__ import annotations

import os
import resource
from argparse import ArgumentParser
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import hiredis

from tests.bench.bulk_load import TOOL, run_measured
from tests.bench.load import cpu_seconds
from tests.peers import REDIS88_SERVER
from tests.processes.nodes import Node, running_cluster

DIRECTIVES = ("--save", "", "--cluster-node-timeout", "300000")
DENIED = ("-psync", "-sync", "-config", "-debug", "-migrate")


class Usage(NamedTuple):
    seconds: float
    tool_cpu: float
    servers_cpu: float
    peak_mb: int


def measure(command: Sequence[object], nodes: Sequence[Node], stdin: Path = Path(os.devnull)) -> Usage:
    def cpu() -> tuple[float, float]:
        children = resource.getrusage(resource.RUSAGE_CHILDREN)
        return children.ru_utime + children.ru_stime, sum(cpu_seconds(node.process.pid) for node in nodes)

    tool_before, servers_before = cpu()
    seconds, peak_mb = run_measured(command, stdin)
    tool, servers = cpu()
    return Usage(seconds, tool - tool_before, servers - servers_before, peak_mb)


def print_row(title: str, usage: Usage, baseline: Usage) -> None:
    figures = (usage.seconds, usage.seconds / baseline.seconds, usage.tool_cpu, usage.servers_cpu)
    print(f"| `{title}` |", *(f"{each:.1f} |" for each in figures), f"{usage.peak_mb} |", flush=True)


def pipe_into(nodes: Sequence[Node]) -> Sequence[str]:
    return ("env", f"SHOAL_TARGET={nodes[0].address}", *TOOL, "cli", "--pipe")


def require_keys(nodes: Sequence[Node], keys: int) -> None:
    if (loaded := sum(node.ask("DBSIZE") for node in nodes)) != keys:
        raise SystemExit(f"the target has {loaded} of {keys} keys")


def main() -> None:
    parser = ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--value-bytes", type=int, default=16)
    parser.add_argument("--hashes", action="store_true", help="hashes with two fields, in place of strings")
    options = parser.parse_args()
    with (
        TemporaryDirectory() as home,
        running_cluster(Path(home, "source"), 3, 0, *DIRECTIVES, command=(str(REDIS88_SERVER),)) as source,
        running_cluster(Path(home, "target"), 4, 0, *DIRECTIVES) as target,
    ):
        os.environ["XDG_STATE_HOME"] = home  # for the import's journal
        commands = Path(home, "commands")
        with commands.open("wb") as file:
            for number in range(options.keys):
                value = os.urandom(options.value_bytes).hex()[: options.value_bytes]
                key = f"key:{number:012}"
                command = (
                    ("HSET", key, "id", number, "name", value) if options.hashes else ("SET", key, value)
                )
                file.write(hiredis.pack_command(command))
        run_measured(pipe_into(source), commands)
        for node in source:
            node.ask("ACL", "SETUSER", "default", *DENIED)
        print("| Command | Seconds | Ratio | CPU seconds of the tool | Of the servers | Peak MB |")
        print("|---|--:|--:|--:|--:|--:|")
        baseline = measure(pipe_into(target), target, commands)
        require_keys(target, options.keys)
        print_row("shoal cli --pipe", baseline, baseline)
        for node in target:
            node.ask("FLUSHALL", "SYNC")
        copy = (*TOOL, "import", target[0].address, "--from", source[0].address, "--copy")
        print_row("shoal import --copy", measure(copy, source + target), baseline)
        require_keys(target, options.keys)
        compare = (*TOOL, "compare", source[0].address, target[0].address)
        print_row("shoal compare", measure(compare, source + target), baseline)


if __name__ == "__main__":
    main()
