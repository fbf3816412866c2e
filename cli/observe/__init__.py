"""Watches a cluster or a standalone server, however broken, with commands that change nothing.

Start with observer.py. It runs one probe.py per address, and combines their reports into a cluster_poll.py.
reader.py has the commands of one poll. standalone.py finds a standalone server's primary and replicas.
activity.py turns counters into rates, and traffic.py measures slots and keys. slow_log.py reads the slow log.
events.py reads or derives events, and timeline.py merges them.
"""
