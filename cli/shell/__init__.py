"""`shoal cli`: a client with the options and the output of redis-cli.

- modes.py: one command, a prompt, a scan or a bulk load. Start here.
- editor.py, history.py: the prompt, with hints, completion and a history.
- help.py, command_docs.py, syntax.py: help and hints from COMMAND DOCS.
- options.py: the command line.
- session.py: the connection, which logs in, reconnects and follows redirects.
- slot_map.py: the owners of slots, from CLUSTER SLOTS and redirects.
- shards.py, monitor.py: commands for all primaries of a cluster.
- notes.py: what a command has left out, for standard error.
- pipe.py, pipe_progress.py: the bulk load.
- router.py, command_keys.py, splitting.py: sending many commands to the primaries of their slots.
- analysis.py: big keys and statistics.
- formatting.py: replies as text.

Health checks run this every few seconds, so it must not import trio.
"""
