"""One server process: startup, directives, signals, misbehaving clients and shutdown."""
