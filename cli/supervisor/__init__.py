"""Process supervision for local nodes. `shoal up`, `shoal run`, `shoal torture` and the Python API use it.

- processes.py, launch.py: starting nodes. Start here.
- forked_nodes.py, launcher_cache.py: starting nodes by fork, from a launcher that stays alive.
- ports.py, port_probe.py: reserving a port, and detecting that another program has one.
- signals.py: pausing and killing nodes.
- control_channel.py: messages from a supervisor to an embedded node.
- control_socket.py: requests from other programs to a supervisor.
- process_tree.py: signaling a command together with its descendants.

Process identity is in `shoal.support.processes`, because nodes need it too.
This package runs the server as a program. It imports neither the server nor trio.
"""
