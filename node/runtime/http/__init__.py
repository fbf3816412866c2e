"""HTTP on `metrics-port`. `server.py` speaks the protocol, and `routes.py` lists the pages.

A node imports this package only if the port is set.
"""
