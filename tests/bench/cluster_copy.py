"""`python -m tests.bench.cluster_copy`: copy and compare between two clusters, beside `shoal cli --pipe`.

The source is three shards of Redis 8.8, which deny what managed services deny. The target is four of Shoal.
At the end, some keys change on the source, and are copied again.
"""

from __future__ import annotations

import os
import resource
from argparse import ArgumentParser, Namespace
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import hiredis

from tests.bench.bulk_load import TOOL, run_measured
from tests.bench.load import cpu_seconds
from tests.processes.nodes import Node, running_cluster
from tests.support.peers import REDIS88_SERVER

DIRECTIVES = ("--save", "", "--cluster-node-timeout", "300000")
DENIED = ("-psync", "-sync", "-config", "-debug", "-migrate")


class Usage(NamedTuple):
    seconds: float
    tool_cpu: float
    servers_cpu: float
    peak_mb: int

    @property
    def cpu(self) -> float:
        return self.tool_cpu + self.servers_cpu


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


def set_command(number: int, options: Namespace) -> tuple[str | int, ...]:
    value = os.urandom(options.value_bytes).hex()[: options.value_bytes]
    key = f"key:{number:012}"
    return ("HSET", key, "id", number, "name", value) if options.hashes else ("SET", key, value)


def change_commands(options: Namespace) -> Iterator[tuple[str | int, ...]]:
    """Of ten changes, eight overwrite a key, one deletes a key, and one adds a key."""
    for number in range(int(options.keys * options.changed_percent / 100)):
        command = set_command(number + (options.keys if number % 10 == 1 else 0), options)
        yield command if number % 10 else ("DEL", command[1])


def write_commands(path: Path, commands: Iterable[tuple[str | int, ...]]) -> None:
    with path.open("wb") as file:
        file.writelines(map(hiredis.pack_command, commands))


def main() -> None:
    parser = ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--value-bytes", type=int, default=16)
    parser.add_argument("--hashes", action="store_true", help="hashes with two fields, in place of strings")
    parser.add_argument(
        "--changed-percent", type=float, default=1, help="of the keys, before the second copy"
    )
    options = parser.parse_args()
    with (
        TemporaryDirectory() as home,
        running_cluster(Path(home, "source"), 3, 0, *DIRECTIVES, command=(str(REDIS88_SERVER),)) as source,
        running_cluster(Path(home, "target"), 4, 0, *DIRECTIVES) as target,
    ):
        os.environ["XDG_STATE_HOME"] = home  # for the import's journal
        commands = Path(home, "commands")
        write_commands(commands, (set_command(number, options) for number in range(options.keys)))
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
        copy = (*TOOL, "import", target[0].address, "--from", source[0].address)
        print_row("shoal import", measure(copy, source + target), baseline)
        require_keys(target, options.keys)
        compare = (*TOOL, "compare", source[0].address, target[0].address)
        print_row("shoal compare", compared := measure(compare, source + target), baseline)
        write_commands(commands, change_commands(options))
        run_measured(pipe_into(source), commands)
        repeated = measure((*copy, "--prune"), source + target)
        print_row("shoal import --prune", repeated, baseline)
        run_measured(compare, Path(os.devnull))
        print(
            f"\nAfter changes to {options.changed_percent:g}% of the keys, the second copy takes "
            f"{repeated.seconds / compared.seconds:.2f} times as long as the comparison, and "
            f"{repeated.cpu / compared.cpu:.2f} times its CPU time."
        )


if __name__ == "__main__":
    main()
