"""Watches a cluster or a plain node, however broken, with commands that change nothing.

Start with observer.py. It runs one probe.py per address, and combines their readings into a survey.py.
reader.py has the commands of one reading. plain.py finds the primary and the replicas of a plain node.
activity.py turns counters into rates, and traffic.py measures slots and keys. slow_log.py reads the slow log.
events.py reads or derives events, and timeline.py merges them.
"""
