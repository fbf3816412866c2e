"""Communication with a single server.

- client.py: connections, authentication and pipelining. Start here.
- blocking.py: a client without trio, for `shoal cli` and embedded servers.
- tls.py: the TLS options.
- replies.py: a RESP2 parser with limits. short_replies.py is its fast path.
- command_table.py: the same commands for many keys.
- asking.py: commands for a slot that a node is importing.
- addresses.py, urls.py: `HOST:PORT` and URLs.
- snapshot_download.py: fetching a snapshot with SYNC.

From `shoal.cli`, this package imports only errors.py and tasks.py.
"""
