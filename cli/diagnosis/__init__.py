"""Turns a poll, which has one report from every node, into findings for `shoal why` and the dashboard.

1. rules.py runs the rules. Each compares the nodes, and yields a `Finding` for each problem. Start here.
2. node_conditions.py adds the conditions that the nodes report about themselves.
3. root_cause.py puts the root cause first, and chooses the one command to run.
4. subjects.py selects what concerns one node, slot or key.

Only settings.py does I/O.
"""
