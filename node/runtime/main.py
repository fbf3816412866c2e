"""The entry point of `shoal-server`. It continues in `startup.py`."""

import gc
import sys


def import_node() -> None:
    """Import everything that does not depend on the configuration."""
    # Imports create many objects and little garbage, so collections would only delay the start.
    gc.disable()
    if "shoal.node.runtime.startup" in sys.modules:  # a forked node
        return
    import shoal.node.runtime.startup  # noqa: F401
    from shoal.node import builtin_commands

    builtin_commands.load()


def main() -> None:
    import_node()
    from shoal.node.runtime import startup

    sys.exit(startup.run(sys.argv[1:]))


if __name__ == "__main__":
    main()
