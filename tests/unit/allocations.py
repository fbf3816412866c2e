"""Measures memory in a way that does not depend on what else the pytest process has done or is doing."""

from __future__ import annotations

import gc
import json
import subprocess
import sys
import time
import tracemalloc
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
CALL = """
import json, runpy, sys
function = runpy.run_path(sys.argv[1])[sys.argv[2]]
function()
print(json.dumps(function()))
"""


def in_fresh_process(function: Callable[[], object]) -> Any:
    """Call a test module's function twice in a new interpreter, and return the second result.

    This is for measuring the whole heap, which includes the allocator's own tables. They grow in steps of
    128 KiB, at addresses that the kernel chooses, and never shrink. The first call grows them.
    """
    command = [sys.executable, "-c", CALL, function.__code__.co_filename, function.__name__]
    return json.loads(subprocess.check_output(command, cwd=ROOT))


@contextmanager
def traced() -> Iterator[None]:
    """Run tracemalloc on a block that only computes.

    It sees all threads, so the others have to wait: one of them receives xdist's messages at any time. The
    garbage of earlier tests goes first, because its finalizers may allocate.
    """
    gc.collect()
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1000)
    time.sleep(0)  # a thread that is already waiting still has the short interval
    tracemalloc.start()
    try:
        yield
    finally:
        tracemalloc.stop()
        sys.setswitchinterval(interval)
