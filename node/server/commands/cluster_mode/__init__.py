"""CLUSTER, SENTINEL and the commands that nodes send each other. Start with `cluster.py`.

Every node imports `declarations/`, for COMMAND and ACL rules. A cluster node imports the handlers at its
start, and a standalone node only if a client calls one.
"""
