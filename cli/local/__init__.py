"""The processes and files of a cluster that `shoal up` runs on this machine.

- state.py: cluster.json, through which later commands find the cluster. Start here.
- nodes.py: starting, watching and stopping the server processes.
- processes.py, forked_nodes.py: creating those processes, one by one or from a launcher.
- certificates.py: the certificates of `shoal up --tls`.
- settings.py: each node's configuration file.

This package may import `network`. It runs the server as a program and never imports it.
"""
