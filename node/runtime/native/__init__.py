"""The compiled event loop. `network/reactor.py` owns the sockets and handles every unusual event."""
