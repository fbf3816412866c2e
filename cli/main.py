"""The entry point of `shoal`.

The exit status is 0 for success, 1 for a reported problem, 2 for a usage error and 130 for an interrupt.
"""

from __future__ import annotations

import signal
import sys
from collections.abc import Sequence

from shoal.support.quick_exit import quick_exit

INTERRUPTED = 130


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one command and return its exit status. Without arguments, run the command line and exit."""
    if arguments is None:
        quick_exit(main(sys.argv[1:]))
    try:
        from shoal.cli.running import run  # Ctrl-C may come while the tool is still being imported

        return run(arguments)
    except KeyboardInterrupt:
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # a second Ctrl-C has nothing left to stop
        from shoal.cli.console.terminal import print_stderr

        print_stderr("Interrupted.")
        return INTERRUPTED


if __name__ == "__main__":
    sys.exit(main())
