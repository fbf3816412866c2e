"""Runs each state machine of the data structures for a long time: `python -m tests.soak --minutes 60`.

A round is one process with its own hash seed. The rounds alternate between the compiled implementation and
pure Python. A failure prints the command that repeats it.
"""

from __future__ import annotations

import argparse
import os
import random
import signal
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from threading import Event

ROOT = Path(__file__).resolve().parent.parent
PYTEST = (sys.executable, "-m", "pytest", "-p", "no:cacheprovider")


@dataclass
class Machine:
    test: str
    rounds: int = 0
    failures: int = 0
    cpu_seconds: float = 0

    def run_until(self, cpu_seconds: float, stop: Event) -> None:
        while self.cpu_seconds < cpu_seconds and not stop.is_set():
            self._run_round(random.randrange(1, 1 << 32))

    def _run_round(self, seed: int) -> None:
        variables = {"PYTHONHASHSEED": str(seed), "SHOAL_PURE": str(self.rounds % 2)}
        arguments = [self.test, f"--hypothesis-seed={seed}", "--hypothesis-profile=soak"]
        with tempfile.TemporaryFile("w+") as output:
            process = subprocess.Popen(
                [*PYTEST, *arguments], cwd=ROOT, env=os.environ | variables, stdout=output, stderr=output
            )
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
            self.cpu_seconds += usage.ru_utime + usage.ru_stime
            self.rounds += 1
            if process.returncode:
                self.failures += 1
                output.seek(0)
                assignments = [f"{name}={value}" for name, value in variables.items()]
                print(output.read() + " ".join([*assignments, "pytest", *arguments]), flush=True)


def find_machines() -> list[Machine]:
    command = [*PYTEST, "tests/unit/dataset", "-k", "runTest", "--collect-only", "--verbosity=-1"]
    lines = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
    return [Machine(line) for line in lines if line.endswith("::runTest")]


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.soak", description=__doc__)
    parser.add_argument("--minutes", type=float, default=60, help="the CPU time for each machine")
    seconds, machines, stop = 60 * parser.parse_args().minutes, find_machines(), Event()
    signal.signal(signal.SIGTERM, lambda *details: stop.set())  # the current rounds still finish
    with ThreadPoolExecutor(len(machines)) as pool:
        list(pool.map(lambda machine: machine.run_until(seconds, stop), machines))
    print("| State machine | Hash seeds | CPU minutes | Failures |\n|---|--:|--:|--:|")
    for machine in machines:
        name = machine.test.split("::")[1].removeprefix("Test")
        print(f"| {name} | {machine.rounds} | {machine.cpu_seconds / 60:.1f} | {machine.failures} |")
    return int(any(machine.failures for machine in machines))


if __name__ == "__main__":
    sys.exit(main())
