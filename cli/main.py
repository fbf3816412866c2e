"""The entry point of `shoal`.

The exit status is 0 for a complete and right result, 1 for a reported problem, 2 for a usage error
and 130 for an interrupt.
"""

from __future__ import annotations

import signal
import sys
from collections.abc import Sequence

from shoal.support.inherited_signals import reset_inherited_signals
from shoal.support.quick_exit import quick_exit

INTERRUPTED = 130


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one command and return its exit status."""
    try:
        from shoal.cli.running import run  # Ctrl-C may come while the tool is still being imported

        return run(sys.argv[1:] if arguments is None else arguments)
    except KeyboardInterrupt:
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # a second Ctrl-C has nothing left to stop
        from shoal.cli.console.terminal import print_stderr

        print_stderr("Interrupted.")
        return INTERRUPTED


def script() -> None:
    """Run the command line, and end the process. A program that goes on afterwards must call `main`."""
    reset_inherited_signals()
    quick_exit(main())


if __name__ == "__main__":
    script()
