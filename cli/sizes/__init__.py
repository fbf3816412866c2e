"""Finds what takes the memory, for `shoal top --sizes`, `shoal why` and the dashboard.

- survey.py: measures all primaries. Start here.
- sampling.py: chooses and measures the keys of one database on one node.
- tally.py: adds up the measured keys, and estimates the rest. prefixes.py groups them by name.
- ranking.py: the result, which is also the JSON. display.py prints it.
- single.py: the size of one slot or key.
"""
