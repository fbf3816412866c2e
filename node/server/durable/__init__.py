"""Durable mode on a primary: a reply leaves only when enough replicas have the writes that it depends on.

Start with durable_mode.py. confirmations.py sends markers and counts their acknowledgments, and
held_replies.py keeps the output until then. tally.py is the hot path of the counting.
command_check.py picks the replies that wait, and outage_check.py keeps writes from starting without replicas.
unconfirmed_writes.py finds the keys that can still be read then.
`shoal.cluster.durable.terms` decides which node leads.
"""
