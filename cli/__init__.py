"""The `shoal` tool: starts local clusters and manages any Redis-compatible cluster.

Start with running.py. It parses the options with arguments.py, and runs the command's declaration.

- `declarations`: each command's options and help.
- `commands`: one module per command.
- `embedded`, `pytest_plugin`: the public Python API, and the fixtures built on it.
- `shell`: `shoal cli`.
- `throwaway`: `shoal run`.
- `exploring`: rerunning an application's tests with faults, for the plugin and `shoal run`.
- `torture`: testing a cluster under faults.
- `rolling`: restarting all nodes in turn.
- `local`: the processes and files of `shoal up`.
- `supervisor`: ports, launching and control of local nodes, for all of the above.
- `repair`, `planning`, `migration`: repairing slots, choosing which to move, and moving them.
- `observe`, `diagnosis`, `live`: watching a cluster, explaining it, and showing it.
- `sizes`: finding the shards, slots, keys and prefixes that take the memory.
- `settings`: comparing and copying the users, functions and directives of nodes.
- `values`: reading values, so that those of two servers can be compared.
- `topology`: discovering, checking and forming a cluster.
- `network`, `console`: talking to one server, and to the user.

The tool uses only the client protocol and treats every reply as untrusted. It may import pure helpers from
`shoal.cluster`. Only file_checks.py and values/module_payloads.py import the server's code, to read
data exactly as the server does.
"""
