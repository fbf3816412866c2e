"""`python -m shoal` is the command `shoal`."""

import sys

from shoal.cli.main import main
from shoal.support.inherited_signals import reset_inherited_signals

if __name__ == "__main__":
    reset_inherited_signals()
    sys.exit(main())
