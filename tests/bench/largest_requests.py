"""Lists the largest requests of the built-in types that take over half a second of CPU time.

python -m tests.bench.largest_requests [FAMILY ...]
"""

from __future__ import annotations

import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import psutil

from tests.modules.largest_requests import FAMILIES, capped_node


def main() -> None:
    for name in sys.argv[1:] or FAMILIES:
        with TemporaryDirectory() as directory, capped_node(Path(directory)) as (node, ask):
            process = psutil.Process(node.pid)
            for command in FAMILIES[name]():
                before, error = sum(process.cpu_times()[:2]), ask(command)
                if (seconds := sum(process.cpu_times()[:2]) - before) > 0.5:
                    words = " ".join(str(word)[:24] for word in command[:7])
                    print(f"{seconds:.2f} s  {words}  {error[:40]}", flush=True)


if __name__ == "__main__":
    main()
