"""Communication with a single server.

- client.py: connections, authentication and pipelining. Start here.
- tls.py: the TLS options.
- replies.py: a RESP2 parser with limits.
- addresses.py: `HOST:PORT` and URLs.
- snapshot_download.py: fetching a snapshot with SYNC.

From `shoal.cli`, this package imports only errors.py and tasks.py.
"""
