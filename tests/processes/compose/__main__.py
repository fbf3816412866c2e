"""Runs the Compose trials: `python -m tests.processes.compose WHEEL [TRIAL...]`.

It needs root, the packages that .ci/run installs, and a wheel of Shoal for Python 3.11. Docker's engine needs
Debian's docker.io too. Each seed gets an engine with its own storage and namespaces, so it uses no port,
image or firewall rule of this machine.
"""

from __future__ import annotations

import argparse
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tests.processes.compose import image
from tests.processes.compose.engine import ENGINES, ISOLATED, enter_namespaces
from tests.processes.compose.terminal import open_terminal
from tests.processes.compose.trials import TRIALS
from tests.processes.compose.week import STEPS, draw_steps, run_week

TIMEOUT_SECONDS = 3600
VERDICT = "ok - "


def parse_options() -> argparse.Namespace:
    names = [*TRIALS, "week"]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("wheel", type=Path, help="or a .tar file from `docker save shoal`")
    parser.add_argument("trials", nargs="*", default=names, help=f"of {', '.join(names)}")
    parser.add_argument("--engine", choices=ENGINES, default="podman")
    parser.add_argument("--seeds", type=int, nargs="+", default=[1], help="one run for each")
    parser.add_argument("--jobs", type=int, default=1, help="how many seeds run side by side")
    parser.add_argument("--steps", type=int, default=20, help="the length of the week")
    parser.add_argument("--only", nargs="+", choices=STEPS, default=list(STEPS), help="draw only these steps")
    parser.add_argument(
        "--shipped-timeouts", action="store_true", help="also limits the clients' time to recover"
    )
    parser.add_argument("--isolated", nargs=3, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if unknown := set(options.trials) - set(names):
        parser.error(f"no such trial: {', '.join(unknown)}")
    return options


def main() -> int:
    options = parse_options()
    if options.isolated:
        source, folder, seed = options.isolated
        run_trials(options, Path(source), Path(folder), int(seed))
        return 0
    with tempfile.TemporaryDirectory() as scratch, ThreadPoolExecutor(options.jobs) as pool:
        source = options.wheel
        if source.suffix == ".whl":
            source = Path(scratch, "context")
            image.prepare_context(source, options.wheel)  # the namespaces cannot download
        outcomes = list(pool.map(partial(run_isolated, options.engine, source), options.seeds))
    return 0 if all(outcomes) else 1


def run_isolated(engine: str, source: Path, seed: int) -> bool:
    """Run the trials in new namespaces, and print one verdict. A failure leaves its logs behind."""
    folder = Path(tempfile.mkdtemp(prefix=f"compose-{engine}-{seed}-"))
    transcript = folder / "transcript.log"
    program = [sys.executable, "-m", __package__, *sys.argv[1:], "--isolated", source, folder, str(seed)]
    began = time.monotonic()
    with transcript.open("w") as output:
        command = ["timeout", "--foreground", "--signal=KILL", str(TIMEOUT_SECONDS), *ISOLATED, *program]
        status = subprocess.run(command, stdout=output, stderr=output, check=False).returncode
    title = f"{engine}, seed {seed}, {time.monotonic() - began:.0f} s"
    lines = transcript.read_text().splitlines()
    if status != 0:
        shutil.rmtree(folder / "engine", ignore_errors=True)
        print(*lines[-200:], sep="\n", file=sys.stderr)
        print(f"not ok - {title}: see {folder}", flush=True)
        return False
    shutil.rmtree(folder)
    passed = [line.removeprefix(VERDICT) for line in lines if line.startswith(VERDICT)]
    print(f"{VERDICT}{title}: {'; '.join(passed)}", flush=True)
    return True


def run_trials(options: argparse.Namespace, source: Path, folder: Path, seed: int) -> None:
    steps = draw_steps(seed, options.only, options.steps)
    trials = {**TRIALS, "week": partial(run_week, seed=seed, steps=steps)}
    home = folder / "engine"
    home.mkdir()
    enter_namespaces(home)
    with ENGINES[options.engine](home):
        image.provide(options.engine, source)
        for name in options.trials:
            with open_terminal(folder / name) as terminal:
                terminal.has_shipped_timeouts = options.shipped_timeouts
                figures = trials[name](terminal)
            print(f"{VERDICT}{name}", *([f"({figures})"] if figures else []), flush=True)


if __name__ == "__main__":
    sys.exit(main())
