"""The entry point of `shoal-server`. It continues in `startup.py`."""

import gc
import sys


def main() -> None:
    # Imports create many objects and little garbage, so collections would only delay the start.
    gc.disable()
    from shoal.node.runtime import startup

    sys.exit(startup.run(sys.argv[1:]))


if __name__ == "__main__":
    main()
