"""TLS for clients and for connections between nodes.

- `tls_socket.py`: a TLS socket that behaves like a plain one, so that no other code has to know. Start here.
- `contexts.py` turns the `tls-*` directives into OpenSSL contexts.
- `certificates.py` holds the current contexts, and reloads them when a directive or a file changes.
- `clients.py` runs the handshakes of clients, then passes them to the reactor.

The first two import `ssl`, so they are imported only when TLS is enabled.
"""
