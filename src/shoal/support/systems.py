"""Whether this system can run a node. The client commands work everywhere."""

import os

CAN_RUN_NODES = hasattr(os, "fork")
NEEDS_POSIX = "Shoal's server does not run on Windows itself, so install Shoal in WSL or use a container"
