"""Runs the Compose trials: `python -m tests.processes.compose WHEEL [TRIAL...]`.

It needs root, the packages that .ci/run installs, and a wheel of Shoal for Python 3.11. The containers have
their own storage and namespaces, so they use no port, image or firewall rule of this machine.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.processes.compose import image
from tests.processes.compose.engine import ISOLATED, running_engine
from tests.processes.compose.terminal import open_terminal
from tests.processes.compose.trials import TRIALS

TIMEOUT_SECONDS = 3600


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("wheel", type=Path)
    parser.add_argument("trials", nargs="*", default=list(TRIALS), help=f"of {', '.join(TRIALS)}")
    parser.add_argument("--isolated-in", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if unknown := set(options.trials) - set(TRIALS):
        parser.error(f"no such trial: {', '.join(unknown)}")
    if options.isolated_in:
        run_trials(options.isolated_in, options.trials)
        return 0
    with tempfile.TemporaryDirectory() as folder:
        image.prepare_context(Path(folder, "context"), options.wheel)  # the namespace cannot download
        command = [*ISOLATED, sys.executable, "-m", __package__, *sys.argv[1:], "--isolated-in", folder]
        return subprocess.run(command, check=False, timeout=TIMEOUT_SECONDS).returncode


def run_trials(folder: Path, names: list[str]) -> None:
    with running_engine(folder):
        image.build(folder / "context")
        for name in names:
            with open_terminal(folder / name) as terminal:
                TRIALS[name](terminal)
            print(f"ok - {name}", flush=True)


if __name__ == "__main__":
    sys.exit(main())
