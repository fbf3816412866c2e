"""The commands that need a client or the server. Commands that only use keys are in `node/commands`.

Each module is named after its command or command group. Start with `connection.py`. Large groups are split:

- `cluster_mode/`: CLUSTER, and the commands between nodes.
- `monitoring/`: INFO, MEMORY and the logs.
- CLIENT: `client.py`, `tracking.py`. ACL: `acl.py`, `acl_log.py`. COMMAND: `command.py`, `command_docs.py`.

A handler parses its arguments, calls a part of the server and builds the reply. This is the top layer of
`node.server`: it may import everything else there, but nothing from `node.runtime`.
"""
