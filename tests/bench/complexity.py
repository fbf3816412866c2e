"""`python -m tests.bench.complexity`: checks that each command scales as its COMMAND DOCS entry says.

The cases in `complexity_cases.py` run on one server without sockets per dataset size. The fastest of several
calls counts, in CPU time. Other processes still disturb the CPU caches, so a case fails only if it exceeds
its limit in three attempts.

The largest dataset is eight times the smallest. Over that range, an O(1) or O(log N) command may take twice
as long. An O(N) or O(N log N) command may take 24 times as long: only the smallest dataset fits in the
caches, and O(N^2) would take 64 times. Matching a pattern and a text that both grow may take 100 times.

A command's fixed overhead is not subtracted. It can hide some growth in a fast command, but none that matters
at these sizes.
"""

from __future__ import annotations

import argparse
import gc
import sys
import time
from collections.abc import Iterator
from itertools import count
from random import Random

from shoal.node import builtin_commands
from shoal.node.commands.registry import COMMANDS
from shoal.node.dataset.algorithms.glob import CACHES
from shoal.node.resp.writer import encode_command
from shoal.node.server.config.config import Config
from shoal.node.server.server import Server
from tests.bench.complexity_cases import CONSTANT, DATASET, LINEAR, QUADRATIC

SIZES = (10_000, 20_000, 40_000, 80_000)
"""A compiled handler that leaves larger values to Python must do so below the first, or it fails here."""
MAX_GROWTH = {"constant": 2.0, "linear": 24.0, "quadratic": 100.0}
ATTEMPTS = 3
CALLS = {"constant": 200, "linear": 5, "quadratic": 3}
GROUPS = frozenset(
    {"string", "bitmap", "list", "set", "hash", "sorted-set", "stream", "geo", "hyperloglog", "generic"}
    | {"array"}
)
NOT_MEASURED = {
    "lcs": "O(N*M): of short strings only",
    "migrate": "needs another node",
    "object": "by its subcommands",
    "pfdebug": "a tool for tests",
    "pfselftest": "a tool for tests",
    "restore": "DUMP's payload would have to be made for each size",
    "waitaof": "needs an append-only file",
    "xgroup": "by its subcommands",
    "xinfo": "by its subcommands",
}


class Dataset:
    """A server in which every collection has `size` elements, with one client."""

    def __init__(self, size: int) -> None:
        self.size = size
        self.server = Server(
            Config(), Random(1), time.perf_counter_ns, now_ms=1_700_000_000_000, run_id="a" * 40
        )
        self.server.begin_turn(1_700_000_000_000)
        self.session = self.server.connect("127.0.0.1:1", "127.0.0.1:2")
        self._numbers = count(1)
        for line in DATASET:
            self.run(line)
        listener = self.server.connect("127.0.0.1:3", "127.0.0.1:4")
        self.server.receive(listener, encode_command(self.expand("PSUBSCRIBE {stars} {classes} {escapes}")))

    def expand(self, line: str) -> list[bytes]:
        """Split a command into arguments and fill in its placeholders."""
        argv: list[str] = []
        for arg in line.split():
            if arg in _EXPANSIONS:
                argv += _EXPANSIONS[arg](self.size)
            else:
                argv.append(
                    arg.format(
                        half=self.size // 2, last=self.size - 1, count=self.size, i=next(self._numbers)
                    )
                )
        return [arg.encode() for arg in argv]

    def run(self, line: str) -> float:
        """Run a command and return its CPU time in seconds. Raises RuntimeError if it fails or blocks."""
        if line == "{entries}":
            return sum(self.run(f"XADD stream {number}-1 f v") for number in range(1, self.size + 1))
        data = encode_command(self.expand(line))
        began = time.thread_time()
        self.server.receive(self.session, data)
        took = time.thread_time() - began
        answer = b"".join(self.session.out)
        self.session.out.clear()
        self.session.out_bytes = 0
        self.server.outgoing.clear()
        for cache in CACHES:
            cache.cache_clear()
        self.server.take_effects()
        if answer.startswith(b"-") or self.session.blocked is not None:
            raise RuntimeError(f"{line}: {answer[:200]!r}")
        return took

    def measure(self, case: str, calls: int) -> float:
        """The time of the fastest call, in seconds."""
        *before, timed = case.split(" => ")
        self.run("DEL tmp")
        best = float("inf")
        for _ in range(calls):
            for line in before:
                self.run(line)
            best = min(best, self.run(timed))
        return best


_EXPANSIONS = {
    "{all}": lambda size: [str(n) for n in range(size)],
    "{members}": lambda size: [f"w:{n}" for n in range(size)],
    "{pairs}": lambda size: [arg for n in range(size) for arg in (str(n), f"w:{n}")],
    "{zeros}": lambda size: [arg for n in range(size) for arg in ("0", f"w:{n:06}")],
    "{fields}": lambda size: [arg for n in range(size) for arg in (f"f:{n}", "v")],
    "{keys}": lambda size: [arg for n in range(size) for arg in (f"key:{n}", "v")],
    "{ids}": lambda size: [f"{n}-1" for n in range(1, size + 1)],
    "{bytes}": lambda size: ["\x55" * size],
    "{text}": lambda size: ["a" * size],
    "{stars}": lambda size: ["a*" * 999 + "b"],
    "{any}": lambda size: ["*?" * 1000],
    "{classes}": lambda size: ["*" + "[^b]" * (size // 2) + "*c"],
    "{escapes}": lambda size: ["*" + "\\a" * (size // 2) + "b*"],
    "{~classes}": lambda size: ["~*" + "[^b]" * (size // 2) + "*c"],
    "{places}": lambda size: [
        arg for n in range(size) for arg in (f"{14 + n % 100 / 100}", f"{36 + n // 100 / 400}", f"w:{n}")
    ],
}


def measure_growth(datasets: list[Dataset], case: str, kind: str) -> list[float]:
    """The seconds that a case takes at each size. Measures again if the growth exceeds the limit."""
    times = [float("inf")] * len(datasets)
    for _ in range(ATTEMPTS):
        times = [
            min(best, dataset.measure(case, CALLS[kind]))
            for best, dataset in zip(times, datasets, strict=True)
        ]
        if times[-1] <= MAX_GROWTH[kind] * times[0]:
            break
    return times


def cases(text: str) -> Iterator[str]:
    """The commands of a table."""
    for line in text.strip().splitlines():
        yield from (case.strip() for case in line.split(";") if case.strip())


def main() -> int:
    """Print each command that grows too much, or all with `--all`; exit status 1 if one does."""
    parser = argparse.ArgumentParser(prog="python -m tests.bench.complexity")
    parser.add_argument("--all", action="store_true", help="print every command's growth")
    show_all = parser.parse_args().all
    builtin_commands.load()
    tables = {
        "constant": list(cases(CONSTANT)),
        "linear": list(cases(LINEAR)),
        "quadratic": list(cases(QUADRATIC)),
    }
    require_a_case_for_every_command([case for table in tables.values() for case in table])
    datasets = [Dataset(size) for size in SIZES]
    gc.collect()
    gc.freeze()
    gc.disable()
    missed = 0
    for kind, table in tables.items():
        for case in table:
            times = measure_growth(datasets, case, kind)
            growth = times[-1] / times[0]
            missed += growth > MAX_GROWTH[kind]
            if show_all or growth > MAX_GROWTH[kind]:
                shown = "  ".join(f"{seconds * 1e6:.1f}" for seconds in times)
                print(f"{growth:6.2f}x (at most {MAX_GROWTH[kind]:.0f}x)  {case}  {shown}", flush=True)
    measured = sum(map(len, tables.values()))
    print(f"{measured} cases, {missed} grow faster than they promise")
    return int(missed > 0)


def require_a_case_for_every_command(measured: list[str]) -> None:
    names = {case.split(" => ")[-1].split()[0].lower() for case in measured}
    known = {name.decode() for name, spec in COMMANDS.items() if spec.group in GROUPS}
    missing = known - names - NOT_MEASURED.keys()
    if missing:
        raise SystemExit(f"no case for {', '.join(sorted(missing))}")


if __name__ == "__main__":
    sys.exit(main())
