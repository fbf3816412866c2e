"""The plain port: a proxy that lets a client without cluster support use all shards.

The node that such a client connects to is its *proxy*. The proxy runs only the commands about the connection.
All others go over an *upstream* to the client port of a primary, even if that is the proxy itself. So a
forwarded command passes the same checks as any other, and this package never touches a key.

Database 0 is spread over all shards. Any other is *whole*: it lives on the owner of its *home slot*.

Start with `plain_port.py`, which dispatches a command. `client.py` has the rules for ordering and retries.
`clients/nacks.py` is the primary's end of an upstream.
"""
