"""`shoal cli`: a client with the options and the output of redis-cli.

- modes.py: one command, a prompt, a scan or a bulk load. Start here.
- options.py: the command line.
- session.py: the connection, which logs in, reconnects and follows redirects.
- shards.py: commands for all primaries of the local cluster.
- analysis.py: big keys and statistics.
- formatting.py: replies as text.

Health checks run this every few seconds, so it must not import trio.
"""
