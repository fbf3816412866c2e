"""Runs pytest as on an overloaded machine, so that rare races become common. Needs glibc and gcc.

The delays apply to the tests and to every server that they start. Other arguments go to pytest.
"""

from __future__ import annotations

import argparse
import os
import signal
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

SOURCE = Path(__file__).with_name("delays.c")


def main() -> int:
    parser = argparse.ArgumentParser("python -m tests.slow_machine", description=__doc__, allow_abbrev=False)
    parser.add_argument("--fsync-ms", type=int, default=200, help="the longest delay of an fsync")
    parser.add_argument("--stall-ms", type=int, default=400, help="the longest stall before a connect")
    options, for_pytest = parser.parse_known_args()
    with TemporaryDirectory() as folder:
        library = f"{folder}/delays.so"
        delays = (f"-DFSYNC_MS={options.fsync_ms}", f"-DSTALL_MS={options.stall_ms}")
        subprocess.run(["gcc", "-shared", "-fPIC", *delays, "-o", library, SOURCE, "-ldl"], check=True)
        command = [sys.executable, "-m", "pytest", *for_pytest]
        signal.signal(signal.SIGINT, lambda *_: None)  # pytest gets it too, and still has to report
        return subprocess.call(command, env=os.environ | {"LD_PRELOAD": library})


if __name__ == "__main__":
    sys.exit(main())
