"""The plain port: lets a client that knows nothing of clusters use all shards.

The node that such a client reaches is its *entry*. It runs only the commands about the connection. All others
go over a *link* to the usual port of a primary, even if that is the entry itself. So a forwarded command
passes the same gates as any other, and no key is ever touched from here.

Start with `plain_port.py`, which decides what becomes of a command. `client.py` has the rules of order and of
sending again. `clients/handing_back.py` is the other end of a link.
"""
