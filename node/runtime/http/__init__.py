"""HTTP on `metrics-port`. `shoal.support.http_server` speaks the protocol, and `routes.py` lists the pages.

A node imports this package only if the port is set.
"""
