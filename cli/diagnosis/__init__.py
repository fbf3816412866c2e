"""The rule engine. It turns a poll, which has one report from every node, into findings.

1. rules.py runs the rules. Each compares the nodes, and yields a `Finding` for each problem. Start here.
2. node_conditions.py adds the conditions that the nodes report about themselves.
3. root_cause.py puts the root cause first, and chooses the one command to run.
4. subjects.py selects what concerns one node, slot or key.

`shoal why` and the dashboard take all four steps. `shoal check` and `shoal fix` run the same rules, select
conditions with service.py, and print both with briefs.py. plans.py runs the rules on a planned topology.

No rule does I/O. settings.py, service.py and plans.py also read what their rules need.
"""
