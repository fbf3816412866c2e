"""Watches a cluster, however broken, with commands that change nothing.

Start with observer.py. It runs one probe.py per address, and combines their readings into a survey.py.
traffic.py measures slots and keys. events.py reads or derives events, and timeline.py merges them.
"""
