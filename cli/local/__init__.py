"""The processes and files of a cluster that `shoal up` runs on this machine.

- state.py: cluster.json, through which later commands find the cluster. Start here.
- nodes.py: starting, watching and stopping the server processes.
- single_nodes.py: restarting or adding one node.
- processes.py, forked_nodes.py: creating those processes, one by one or from a launcher.
- certificates.py: the certificates of `shoal up --tls`.
- settings.py, directives.py: each node's configuration file, and the directives that override it.
- storage.py: keeping a node's data when its persistence changes.
- membership.py: which nodes belong to the cluster now.
- folders.py: which files belong to the tool.

This package may import `network` and `topology`. It runs the server as a program and never imports it.
"""
