"""The entry point of `shoal-server`. It continues in `startup.py`."""

import gc
import os
import signal
import sys

from shoal.support.inherited_signals import reset_inherited_signals
from shoal.support.quick_exit import quick_exit
from shoal.support.systems import CAN_RUN_NODES, NEEDS_POSIX


def import_node() -> None:
    """Import everything that does not depend on the configuration."""
    # A node uses one core. When numpy is imported, its BLAS would start a busy thread for each.
    for name in ("OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS", "VECLIB_MAXIMUM_THREADS"):
        os.environ.setdefault(name, "1")
    # Imports create many objects and little garbage, so collections would only delay the start.
    gc.disable()  # until `tune_collector`
    if "shoal.node.runtime.startup" in sys.modules:  # a forked node
        return
    import shoal.node.runtime.startup  # noqa: F401
    from shoal.node import builtin_commands

    builtin_commands.load()


def main() -> None:
    """Set up the signals, run a node with the command line's arguments, and exit with its status."""
    if not CAN_RUN_NODES:
        sys.exit(f"{NEEDS_POSIX}.")
    if os.getpid() == 1:  # it gets no signal without a handler, and the node's own comes a second later
        signal.signal(signal.SIGTERM, lambda number, frame: os._exit(0))
    else:  # the parent may have ignored it
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
    reset_inherited_signals()
    import_node()
    from shoal.node.runtime import startup
    from shoal.node.runtime.process import plug_ins

    status = startup.run(sys.argv[1:])
    if plug_ins.are_loaded():  # they may rely on Python to close their files
        sys.exit(status)
    quick_exit(status)


if __name__ == "__main__":
    main()
