"""`python -m tests.bench.bulk_load`: time and memory of `shoal import` and `--pipe`, beside redis-cli."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
from argparse import ArgumentParser
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

import hiredis

from tests.bench.servers import PROGRAMS, REFERENCE, fill, started
from tests.processes.nodes import Node, ask, running_cluster
from tests.support.peers import REDIS8_CLI
from tests.support.ports import HOST

TOOL = (sys.executable, "-m", "shoal.cli.main")
POLL_SECONDS = 0.01


def run_measured(command: Sequence[object], stdin: Path) -> tuple[float, int]:
    """Run a command that must succeed, and return its seconds and its peak memory in megabytes."""
    peak_kb = 0
    began = time.monotonic()
    with (
        stdin.open("rb") as file,
        subprocess.Popen(list(map(str, command)), stdin=file, stdout=subprocess.DEVNULL) as process,
    ):
        # The figure of getrusage would include the memory of this process, from before the exec.
        while process.poll() is None:
            if found := re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text()):
                peak_kb = int(found[1])
            time.sleep(POLL_SECONDS)
    if process.returncode:
        raise SystemExit(f"{process.args} exited with {process.returncode}")
    return time.monotonic() - began, peak_kb // 1024


def measure(
    title: str, command: Sequence[object], nodes: Sequence[Node], keys: int, stdin: Path = Path(os.devnull)
) -> None:
    """Run a command that loads `keys` keys into the emptied nodes, and print its row."""
    for node in nodes:
        node.ask("FLUSHALL")
    seconds, peak_mb = run_measured(command, stdin)
    loaded = sum(node.ask("DBSIZE") for node in nodes)
    if loaded != keys:
        raise SystemExit(f"{title} loaded {loaded} of {keys} keys")
    cells = (title, len(nodes), f"{keys:,}", f"{seconds:.1f}", f"{keys / seconds:,.0f}", peak_mb)
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def measure_imports(shards: Sequence[Node], keys: int, redis_cli_keys: int, value: str) -> None:
    with started(PROGRAMS[REFERENCE].command) as source:
        arguments = ("import", shards[0].address, "--cluster-from", f"{HOST}:{source.port}")
        fill(source.port, range(keys), value)
        measure("`shoal import`", (*TOOL, *arguments), shards, keys)
        move = (*TOOL, "cli", "--cluster", *arguments, "--cluster-replace")  # the copies were flushed
        measure("`shoal cli --cluster import`", move, shards, keys)
        assert ask(source.port, "DBSIZE") == 0
        fill(source.port, range(redis_cli_keys), value)
        measure("`redis-cli --cluster import`", (REDIS8_CLI, "--cluster", *arguments), shards, redis_cli_keys)


def measure_pipes(shards: Sequence[Node], home: Path, keys: int, value: str) -> None:
    """Both tools load one shard, because redis-cli does not route. Ours also loads several."""
    commands = home / "commands"
    with commands.open("wb") as file:
        file.writelines(hiredis.pack_command(("SET", f"key:{number:012}", value)) for number in range(keys))
    routed = ("env", f"SHOAL_TARGET={shards[0].address}", *TOOL, "cli", "--pipe")
    measure("`shoal cli --pipe`", routed, shards, keys, commands)
    with running_cluster(home / "single", 1) as single:
        arguments = ("-p", single[0].port, "--pipe")
        measure("`shoal cli --pipe`", (*TOOL, "cli", *arguments), single, keys, commands)
        measure("`redis-cli --pipe`", (REDIS8_CLI, *arguments), single, keys, commands)


def main() -> None:
    parser = ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--redis-cli-keys", type=int, help="a smaller count for the import of redis-cli")
    parser.add_argument("--value-bytes", type=int, default=16)
    parser.add_argument("--cases", nargs="+", choices=["import", "pipe"], default=["import", "pipe"])
    options = parser.parse_args()
    value = os.urandom(options.value_bytes).hex()[: options.value_bytes]
    print("| Command | Shards | Keys | Seconds | Keys per second | Peak MB |\n|---|--:|--:|--:|--:|--:|")
    with TemporaryDirectory() as home, running_cluster(Path(home, "shards"), 3) as shards:
        os.environ["XDG_STATE_HOME"] = home  # for the import's journal
        if "import" in options.cases:
            measure_imports(shards, options.keys, options.redis_cli_keys or options.keys, value)
        if "pipe" in options.cases:
            measure_pipes(shards, Path(home), options.keys, value)


if __name__ == "__main__":
    main()
